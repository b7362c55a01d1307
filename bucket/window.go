package bucket

import (
	"fmt"
	"time"
)

// window implements fixed windows, such as window 100 per 1m, and the arithmetic of calendar
// windows. A bucket has debt in one window only.
type window struct{}

func (window) parse(p *parser) Limit {
	l := Limit{Window: Fixed, Burst: p.count(fieldBurst)}
	if !p.skip("per") {
		p.unexpected(`"per" and a period, such as "window 100 per 1m"`, "per")
	}
	l.Per = p.period()
	p.end("end of input")
	return l
}

func (window) appendText(b []byte, l Limit) []byte {
	b = appendInt(append(b, "window "...), l.Burst)
	return appendPeriod(append(b, " per "...), l.Per, true)
}

func (window) validate(l Limit) (at field, problem string) {
	if at, problem = validateNonRate(l, "window", resetsInFull, true, false); problem == "" && l.Per < 1 {
		return fieldPer, fmt.Sprintf("window of %dns, expected at least 1ns", l.Per)
	}
	return at, problem
}

func (window) supply(l Limit) (tokens int64, shortest, longest time.Duration) {
	return l.Burst, l.Per, l.Per
}

// windows returns the window [start, end) around wall, in UTC. Windows are contiguous. It reads no
// files and is safe for concurrent use.
type windows func(wall time.Time) (start, end time.Time)

// windows aligns to multiples of l.Per from the Unix epoch, in both directions.
func (window) windows(l Limit) (windows, error) {
	length := l.Per
	return func(wall time.Time) (start, end time.Time) {
		wall = wall.UTC().Round(0)
		epoch := time.Unix(0, 0)
		age := wall.Sub(wall.Truncate(length)) - epoch.Sub(epoch.Truncate(length))
		if age < 0 {
			age += length
		}
		start = wall.Add(-age)
		return start, start.Add(length)
	}, nil
}

// A span is one window on the node's clock. Its ID is its start in Unix nanoseconds, which is the
// same on all nodes and survives clock steps.
type span struct {
	id         int64
	begin, end Instant
	epoch      int64 // epoch of the Plan when the span was computed
}

func (p *Plan) spanNow(now Instant) *span {
	epoch := p.epoch.Load()
	if s := p.cachedSpan.Load(); s != nil && s.epoch == epoch && s.begin <= now && now < s.end {
		return s
	}
	s := p.spanAt(epoch, epoch+int64(now))
	p.cachedSpan.Store(s)
	return s
}

// spanAt takes Unix nanoseconds.
func (p *Plan) spanAt(epoch, wall int64) *span {
	start, end := p.windows(time.Unix(0, wall))
	return &span{
		id:    start.UnixNano(),
		begin: Instant(start.UnixNano() - epoch),
		end:   Instant(end.UnixNano() - epoch),
		epoch: epoch,
	}
}

// spanByID requires a window that is not before s.
func (p *Plan) spanByID(s *span, id int64) *span {
	if id == s.id {
		return s
	}
	return p.spanAt(s.epoch, id)
}

// WindowStart returns the start of the window around now, in UTC. It returns the zero Time if p has no windows.
func (p *Plan) WindowStart(now Instant) time.Time {
	if !p.HasWindows() {
		return time.Time{}
	}
	return time.Unix(0, p.spanNow(now).id).UTC()
}

// PreviousWindowStart returns the start of the window before the one around now, in UTC. p must have windows.
func (p *Plan) PreviousWindowStart(now Instant) time.Time {
	start, _ := p.windows(p.WindowStart(now).Add(-1))
	return start
}

// WindowEnd returns the end of the window in which b last changed, which may be in the past. p must have windows.
func (p *Plan) WindowEnd(b Bucket) Instant {
	epoch := p.epoch.Load()
	if s := p.cachedSpan.Load(); s != nil && s.epoch == epoch && s.id == b.at {
		return s.end
	}
	return p.spanAt(epoch, b.at).end
}

// debtIn returns b's window ID and debt, given the current window s. If the clock was set back, the
// debt stays in the later window, so none begins twice.
func (b *Bucket) debtIn(s *span) (id, debt int64) {
	if b.debt != 0 && b.at >= s.id {
		return b.at, b.debt
	}
	return s.id, 0
}

func (window) read(now Instant, p *Plan, b Bucket) (debt, at int64) {
	at, debt = b.debtIn(p.spanNow(now))
	return debt, at
}

func (b *Bucket) takeWindow(now Instant, p *Plan, cost int64, d *Decision) {
	s := p.spanNow(now)
	id, debt := b.debtIn(s)
	d.Allowed = cost == 0 || debt+cost <= p.empty
	if d.Allowed && cost > 0 {
		debt += cost
		b.debt, b.at = debt, id
	}
	d.Remaining = p.Level(debt)
	if debt > 0 {
		d.ResetAfter = p.spanByID(s, id).end.Sub(now)
	}
	if !d.Allowed {
		d.RetryAfter = d.ResetAfter
	}
}

func (window) merge(_ *Plan, a, b Bucket) Bucket {
	if b.debt != 0 && (a.debt == 0 || b.at > a.at || b.at == a.at && b.debt > a.debt) {
		return b
	}
	return a
}

func (window) emptyAt(now Instant, p *Plan, since Instant) Bucket {
	s := p.spanNow(now)
	if since < s.begin {
		return Bucket{}
	}
	return Bucket{debt: p.empty, at: s.id}
}

// arrive imports another node's debt. It picks the previous, current or next window, whichever ends
// nearest to now + left.
func (window) arrive(now Instant, p *Plan, debt int64, left time.Duration) Bucket {
	s := p.spanNow(now)
	half := s.end.Sub(s.begin) / 2
	switch early := s.end.Sub(now) - max(left, 0); {
	case early > half: // the debt's window has ended
		return Bucket{}
	case early < -half: // this node's clock is late, and the window has not begun here
		s = p.spanAt(s.epoch, s.epoch+int64(s.end))
	}
	return Bucket{debt: debt, at: s.id}
}

// slack returns the most that r can refund.
func (window) slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64 {
	if id, _ := b.debtIn(p.spanNow(now)); id != r.at {
		return 0
	}
	return r.minDebt(p, r.at, since)
}
