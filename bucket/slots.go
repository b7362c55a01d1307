package bucket

// slots implements concurrency limits. The store treats the sum of active reservations like a
// quota's consumed tokens.
type slots struct{ quota }

func (slots) parse(p *parser) Limit {
	l := Limit{Window: Concurrency, Burst: p.count(fieldBurst)}
	p.end("end of input")
	return l
}

func (slots) appendText(b []byte, l Limit) []byte {
	return appendInt(append(b, "concurrency "...), l.Burst)
}

func (slots) validate(l Limit) (at field, problem string) {
	return validateNonRate(l, "concurrency", "its tokens are released, not refilled", false, false)
}
