package bucket

import (
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/noriahq/noria/bucket/internal/ideal"
)

// A Plan is a compiled limit. It counts in units (token fractions) and ticks (its time resolution).
// A turn is the time at which an admitted request may proceed, after any queueing delay.

// A checker plays a scenario, and compares a bucket with the ideal one.
type checker struct {
	p     *Plan
	ideal *ideal.Bucket
	b     bucketUnderTest
	now   int64
	last  Decision
	late  bool // a turn lies beyond the clock's range

	admitted []ideal.Admission
}

// verifyScenario returns the first guarantee that b violates. If loose, it only checks the admitted
// tokens at the end.
func verifyScenario(s scenario, b bucketUnderTest, loose bool) error {
	p, err := NewPlan(s.Limit, time.Unix(0, 0))
	if err != nil {
		return err
	}
	tr := &checker{p: p, ideal: newIdeal(s.Limit), b: b, now: s.Start}
	for i, st := range s.Steps {
		tr.advance(st)
		if tr.late {
			break
		}
		if err := tr.take(tr.cost(st)); err != nil && !loose {
			return fmt.Errorf("%v (ticks of %dns that pay %d/%d tokens), step %d %v at %d: %w",
				s.Limit, p.tick, p.n, p.p, i, st, tr.now, err)
		}
	}
	return newIdeal(s.Limit).CheckAdmitted(tr.admitted)
}

func (tr *checker) advance(s step) {
	delta := int64(0)
	switch s.Move {
	case "ns":
		delta = s.Part % 5
	case "tick":
		delta = tr.p.tick * s.Part / 500
	case "retry":
		delta = int64(tr.last.RetryAfter)
	case "early":
		delta = max(0, int64(tr.last.RetryAfter)-s.Part%3)
	case "late":
		delta = int64(tr.last.RetryAfter) + s.Part
	case "token":
		delta = int64(tr.ideal.Wait(tr.ideal.Units(1)))
	case "burst":
		delta = int64(tr.ideal.Wait(tr.ideal.Units(tr.p.limit.Burst)))
	case "reset":
		delta = int64(tr.last.ResetAfter) - s.Part%2
	case "years":
		delta = int64(year) / 100 * s.Part
	case "back":
		delta = -min(tr.now, s.Part*s.Part)
	}
	if s.Move == "token" || s.Move == "burst" {
		delta = delta / 1000 * s.Part
	}
	if delta < 0 && s.Move != "back" || delta > int64(100*year) || tr.now+delta > int64(150*year) {
		delta = 0
	}
	tr.now += delta
}

func (tr *checker) cost(s step) int64 {
	burst := tr.p.limit.Burst
	switch s.Cost {
	case "one":
		return 1
	case "few":
		return min(burst, 1+s.Part%5)
	case "all":
		return burst
	case "rest":
		return tr.last.Remaining
	case "more":
		return min(burst, tr.last.Remaining+1)
	case "some":
		return 1 + (burst-1)/1000*s.Part
	}
	return 0
}

func (tr *checker) take(cost int64) error {
	before := tr.b.clone()
	d := tr.b.Take(Instant(tr.now), tr.p, cost)
	tr.last = d
	if err := tr.checkDecision(d, cost); err != nil {
		return fmt.Errorf("%d tokens: %+v: %w", cost, d, err)
	}
	if err := tr.probe(before, d, cost); err != nil {
		return fmt.Errorf("%d tokens: %+v: %w", cost, d, err)
	}
	return nil
}

// checkDecision also charges the ideal bucket if d is allowed.
func (tr *checker) checkDecision(d Decision, cost int64) error {
	m := tr.ideal
	at := max(tr.now, m.Last)
	if !d.Allowed {
		return errors.Join(tr.checkDenial(at, cost), tr.checkExact(d, m.After(at, cost), m.Owed(at), at))
	}
	if cost == 0 {
		return tr.checkExact(d, m.Owed(at), m.Owed(at), at)
	}
	if tr.late = !tr.reaches(d.Delay); tr.late {
		return nil
	}
	turn := max(tr.now+int64(d.Delay), m.Last)
	err := tr.checkAdmission(d, at, turn, cost)
	m.Full.Add(ideal.Max(m.Full, m.Gain(max(turn, at))), m.Units(cost))
	m.Last = at
	tr.admitted = append(tr.admitted, ideal.Admission{At: turn, Cost: cost})
	return errors.Join(err, tr.checkExact(d, nil, m.Owed(at), at))
}

// tolerance returns how much lower the ideal debt (consumed tokens) may be.
func (tr *checker) tolerance() *big.Int {
	if tr.p.tick == 1 {
		return new(big.Int)
	}
	return tr.ideal.Gain(2 * tr.p.tick)
}

func (tr *checker) checkDenial(at, cost int64) error {
	m, l := tr.ideal, tr.p.limit
	line, owed := m.Units(l.Burst+l.Queue), m.After(at, cost)
	if owed.Add(owed, tr.tolerance()).Cmp(line) < 0 || tr.p.tick == 1 && owed.Cmp(line) == 0 {
		return fmt.Errorf("denied, but there is room: %v of %v are owed", owed, line)
	}
	return nil
}

// checkAdmission counts the tokens from the request's turn.
func (tr *checker) checkAdmission(d Decision, at, turn, cost int64) error {
	m, l := tr.ideal, tr.p.limit
	if owed, line := m.After(turn, cost), m.Units(l.Burst); owed.Cmp(line) > 0 {
		return fmt.Errorf("admitted, but there is no room at %d: %v of %v would be owed", turn, owed, line)
	}
	owed, line := m.After(at, cost), m.Units(l.Burst+l.Queue)
	if owed.Sub(owed, tr.tolerance()).Cmp(line) > 0 {
		return fmt.Errorf("admitted, but there is no room in the queue: %v of %v would be owed", owed, line)
	}
	early := turn - max(2*tr.p.tick-1, 1)
	if d.Delay > 0 && early >= at && m.After(early, cost).Cmp(m.Units(l.Burst)) <= 0 {
		return fmt.Errorf("delayed until %d, but there is room at %d", turn, early)
	}
	return nil
}

// checkExact checks d's values for nanosecond ticks. requested is the debt that a denied request would
// have caused.
func (tr *checker) checkExact(d Decision, requested, owed *big.Int, at int64) error {
	if tr.p.tick != 1 {
		return nil
	}
	m, l := tr.ideal, tr.p.limit
	since := func(wait time.Duration) time.Duration {
		if wait == 0 || wait == Never {
			return wait
		}
		return wait + time.Duration(at-tr.now)
	}
	want := Decision{Allowed: d.Allowed, Remaining: m.Remaining(owed), ResetAfter: since(m.Wait(owed)), Delay: d.Delay}
	if !d.Allowed {
		want.RetryAfter = since(m.Wait(new(big.Int).Sub(requested, m.Units(l.Burst+l.Queue))))
	}
	if d != want {
		return fmt.Errorf("want %+v", want)
	}
	return nil
}

// probe checks d's times by replaying on copies of the bucket.
func (tr *checker) probe(before bucketUnderTest, d Decision, cost int64) error {
	take := func(b bucketUnderTest, after time.Duration, cost int64) Decision {
		return b.clone().Take(Instant(tr.now+int64(after)), tr.p, cost)
	}
	if d.Remaining < 0 || d.Remaining > tr.p.limit.Burst {
		return errors.New("Remaining is out of range")
	}
	if got := take(tr.b, 0, d.Remaining); !got.Allowed || got.Delay > 0 {
		return fmt.Errorf("Remaining is too high: %+v", got)
	}
	if got := take(tr.b, 0, d.Remaining+1); d.Remaining < tr.p.limit.Burst && got.Allowed && got.Delay == 0 {
		return fmt.Errorf("Remaining is too low: %+v", got)
	}
	if reset := d.ResetAfter; tr.reaches(reset) {
		if !tr.b.Full(Instant(tr.now+int64(reset)), tr.p) || reset > 0 && tr.b.Full(Instant(tr.now+int64(reset)-1), tr.p) {
			return errors.New("ResetAfter is not when it is full again")
		}
	}
	retry := d.RetryAfter
	switch {
	case d.Allowed != (retry == 0):
		return errors.New("RetryAfter does not go with Allowed")
	case d.Allowed || !tr.reaches(retry):
		return nil
	case !take(before, retry, cost).Allowed:
		return errors.New("not allowed at RetryAfter")
	case take(before, retry-1, cost).Allowed:
		return errors.New("allowed before RetryAfter")
	}
	return nil
}

// reaches reports whether the clock can reach the time after wait.
func (tr *checker) reaches(wait time.Duration) bool { return wait < Never-time.Duration(tr.now) }
