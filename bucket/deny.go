package bucket

// deny implements DenyAll. It needs no buckets: store.Store decides before the lookup.
type deny struct{ quota }

func (deny) parse(p *parser) Limit {
	p.end("end of input")
	return Limit{Window: DenyAll}
}

func (deny) appendText(b []byte, l Limit) []byte {
	b = append(b, "deny"...)
	if l.Burst != 0 { // invalid, so make it visible
		b = appendInt(append(b, " burst "...), l.Burst)
	}
	return b
}

func (deny) validate(l Limit) (at field, problem string) {
	if l != (Limit{Window: DenyAll}) {
		return fieldWindow, "deny counts nothing, so all other fields must be zero"
	}
	return 0, ""
}

// Denied returns the decision of DenyAll.
func Denied() Decision { return Decision{RetryAfter: Never, ResetAfter: Never} }

// Denial returns the decisions on rs if any limit is DenyAll, which needs no holder, and nil
// otherwise. The other requests count as allowed, but take nothing.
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
