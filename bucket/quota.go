package bucket

import "time"

// quota implements limits that never refill, such as quota 100. With a period, the kind is calendar.
type quota struct{ steady }

func (quota) parse(p *parser) Limit {
	l := Limit{Burst: p.count(fieldBurst)}
	if !p.skip("per") {
		p.end(`"per" or end of input`, "per")
		return l
	}
	l.Window = p.calendar()
	if p.is("from") {
		l.Per = p.billingDay(l.Window)
	}
	if !p.skip("in") {
		if l.Window == Month && l.Per == 0 {
			p.end(`"from day" and a number, "in" and a time zone, or end of input`, "from", "in")
		}
		p.end(`"in" and a time zone, or end of input`, "in")
		return l
	}
	l.Zone = p.zone()
	p.end("end of input")
	return l
}

func (quota) appendText(b []byte, l Limit) []byte { return appendInt(append(b, "quota "...), l.Burst) }

func (quota) validate(l Limit) (at field, problem string) {
	return validateNonRate(l, "quota", resetsInFull, false, false)
}

func (quota) supply(Limit) (tokens int64, shortest, longest time.Duration) { return 0, 0, 0 }
