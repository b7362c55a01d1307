package limit

import "time"

// quota is the kind of limit that is never refilled, such as quota 100. If "per month" or the like follows, the limit
// is of the kind calendar.
type quota struct{ steady }

// parse parses the rest of a limit after the word quota.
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

func (quota) flaw(l Limit) (at field, wrong string) {
	return supplyFlaw(l, "quota", refilledAtOnce, false, false)
}

func (quota) supply(Limit) (tokens int64, shortest, longest time.Duration) { return 0, 0, 0 }
