package limit

// deny is the kind of limit that denies everything. It needs no buckets: Store answers before it looks for one.
type deny struct{ quota }

// parse parses the rest of a limit after the word deny, which must be empty.
func (deny) parse(p *parser) Limit {
	p.end("end of input")
	return Limit{Window: DenyAll}
}

func (deny) appendText(b []byte, l Limit) []byte {
	b = append(b, "deny"...)
	if l.Burst != 0 { // show the mistake in the text: this kind of limit has no burst
		b = appendInt(append(b, " burst "...), l.Burst)
	}
	return b
}

func (deny) flaw(l Limit) (at field, wrong string) {
	if l != (Limit{Window: DenyAll}) {
		return fieldWindow, "deny counts nothing, so all other fields must be zero"
	}
	return 0, ""
}

// Denied returns the decision of DenyAll.
func Denied() Decision { return Decision{RetryAfter: Never, ResetAfter: Never} }

// Denial returns the decisions on rs if one of their limits is DenyAll, and nil otherwise. Such requests can be
// answered without the holder. Requests under other limits count as allowed, because nothing is taken for them
// either.
func Denial(rs []Request) Decisions {
	for i := range rs {
		if rs[i].Limit.Window != DenyAll {
			continue
		}
		ds := make(Decisions, len(rs))
		for k := range ds {
			if rs[k].Limit.Window == DenyAll {
				ds[k] = Denied()
			} else {
				ds[k].Allowed = true
			}
		}
		return ds
	}
	return nil
}
