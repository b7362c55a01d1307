package limit

// slots is the kind of limit on concurrent requests, such as concurrency 20. Tokens are held by reservations. The store
// adds up the living reservations, and treats the sum like the debt of a quota.
type slots struct{ quota }

// parse parses the rest of a limit after the word concurrency.
func (slots) parse(p *parser) Limit {
	l := Limit{Window: Concurrency, Burst: p.count(fieldBurst)}
	p.end("end of input")
	return l
}

func (slots) appendText(b []byte, l Limit) []byte {
	return appendInt(append(b, "concurrency "...), l.Burst)
}

func (slots) flaw(l Limit) (at field, wrong string) {
	return supplyFlaw(l, "concurrency", "its tokens are released, not refilled", false, false)
}
