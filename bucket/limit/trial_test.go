package limit

import (
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/noriahq/noria/bucket/internal/ideal"
)

// A trial is the state of a story that is being played.
type trial struct {
	p     *Plan
	ideal *ideal.Bucket
	b     judgedBucket
	now   int64
	last  Decision
	late  bool // whether a request has a turn that the clock cannot reach

	admitted []ideal.Admission
}

// judge plays a story with b, and returns an error for the first promise that b breaks. If loose is true, it only
// checks the number of admitted tokens at the end.
func judge(s story, b judgedBucket, loose bool) error {
	p, err := NewPlan(s.Limit, time.Unix(0, 0))
	if err != nil {
		return err
	}
	tr := &trial{p: p, ideal: newIdeal(s.Limit), b: b, now: s.Start}
	for i, st := range s.Steps {
		tr.move(st)
		if tr.late {
			break
		}
		if err := tr.take(tr.cost(st)); err != nil && !loose {
			return fmt.Errorf("%v (ticks of %dns that pay %d/%d tokens), step %d %v at %d: %w", s.Limit, p.tick, p.n, p.p, i, st, tr.now, err)
		}
	}
	return newIdeal(s.Limit).CheckAdmitted(tr.admitted)
}

// move advances the clock for s.
func (tr *trial) move(s step) {
	way := int64(0)
	switch s.Move {
	case "ns":
		way = s.Part % 5
	case "tick":
		way = tr.p.tick * s.Part / 500
	case "retry":
		way = int64(tr.last.RetryAfter)
	case "early":
		way = max(0, int64(tr.last.RetryAfter)-s.Part%3)
	case "late":
		way = int64(tr.last.RetryAfter) + s.Part
	case "token":
		way = int64(tr.ideal.Wait(tr.ideal.Units(1)))
	case "burst":
		way = int64(tr.ideal.Wait(tr.ideal.Units(tr.p.limit.Burst)))
	case "reset":
		way = int64(tr.last.ResetAfter) - s.Part%2
	case "years":
		way = int64(year) / 100 * s.Part
	case "back":
		way = -min(tr.now, s.Part*s.Part)
	}
	if s.Move == "token" || s.Move == "burst" {
		way = way / 1000 * s.Part
	}
	if way < 0 && s.Move != "back" || way > int64(100*year) || tr.now+way > int64(150*year) {
		way = 0
	}
	tr.now += way
}

// cost returns the cost of s.
func (tr *trial) cost(s step) int64 {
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

// take requests cost tokens and judges the decision.
func (tr *trial) take(cost int64) error {
	before := tr.b.clone()
	d := tr.b.Take(Instant(tr.now), tr.p, cost)
	tr.last = d
	if err := tr.decision(d, cost); err != nil {
		return fmt.Errorf("%d tokens: %+v: %w", cost, d, err)
	}
	if err := tr.probe(before, d, cost); err != nil {
		return fmt.Errorf("%d tokens: %+v: %w", cost, d, err)
	}
	return nil
}

// decision compares d with the decision of the ideal bucket. If d admits the request, it charges that bucket.
func (tr *trial) decision(d Decision, cost int64) error {
	m := tr.ideal
	at := max(tr.now, m.Last)
	if !d.Allowed {
		return errors.Join(tr.denial(at, cost), tr.exact(d, m.After(at, cost), m.Owed(at), at))
	}
	if cost == 0 {
		return tr.exact(d, m.Owed(at), m.Owed(at), at)
	}
	if tr.late = !tr.reaches(d.Delay); tr.late {
		return nil
	}
	turn := max(tr.now+int64(d.Delay), m.Last)
	err := tr.admission(d, at, turn, cost)
	m.Full.Add(ideal.Max(m.Full, m.Gain(max(turn, at))), m.Units(cost))
	m.Last = at
	tr.admitted = append(tr.admitted, ideal.Admission{At: turn, Cost: cost})
	return errors.Join(err, tr.exact(d, nil, m.Owed(at), at))
}

// lateness returns by how much the ideal bucket's debt may be lower than that of the tested bucket.
func (tr *trial) lateness() *big.Int {
	if tr.p.tick == 1 {
		return new(big.Int)
	}
	return tr.ideal.Gain(2 * tr.p.tick)
}

// denial checks a denial.
func (tr *trial) denial(at, cost int64) error {
	m, l := tr.ideal, tr.p.limit
	line, owed := m.Units(l.Burst+l.Queue), m.After(at, cost)
	if owed.Add(owed, tr.lateness()).Cmp(line) < 0 || tr.p.tick == 1 && owed.Cmp(line) == 0 {
		return fmt.Errorf("denied, but there is room: %v of %v are owed", owed, line)
	}
	return nil
}

// admission checks an admitted request, whose tokens count from the time of its turn.
func (tr *trial) admission(d Decision, at, turn, cost int64) error {
	m, l := tr.ideal, tr.p.limit
	if owed, line := m.After(turn, cost), m.Units(l.Burst); owed.Cmp(line) > 0 {
		return fmt.Errorf("admitted, but there is no room at %d: %v of %v would be owed", turn, owed, line)
	}
	owed, line := m.After(at, cost), m.Units(l.Burst+l.Queue)
	if owed.Sub(owed, tr.lateness()).Cmp(line) > 0 {
		return fmt.Errorf("admitted, but there is no room in the queue: %v of %v would be owed", owed, line)
	}
	early := turn - max(2*tr.p.tick-1, 1)
	if d.Delay > 0 && early >= at && m.After(early, cost).Cmp(m.Units(l.Burst)) <= 0 {
		return fmt.Errorf("delayed until %d, but there is room at %d", turn, early)
	}
	return nil
}

// exact checks the values of d for ticks of a nanosecond. The argument asked is the debt that the denied request would
// have caused, and the argument owed is the current debt.
func (tr *trial) exact(d Decision, asked, owed *big.Int, at int64) error {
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
		want.RetryAfter = since(m.Wait(new(big.Int).Sub(asked, m.Units(l.Burst+l.Queue))))
	}
	if d != want {
		return fmt.Errorf("want %+v", want)
	}
	return nil
}

// probe checks the times in d by sending requests to copies of the bucket at those times.
func (tr *trial) probe(before judgedBucket, d Decision, cost int64) error {
	take := func(b judgedBucket, after time.Duration, cost int64) Decision {
		return b.clone().Take(Instant(tr.now+int64(after)), tr.p, cost)
	}
	if d.Remaining < 0 || d.Remaining > tr.p.limit.Burst {
		return errors.New("Remaining is out of range")
	}
	if got := take(tr.b, 0, d.Remaining); !got.Allowed || got.Delay > 0 {
		return fmt.Errorf("what remains is not there: %+v", got)
	}
	if got := take(tr.b, 0, d.Remaining+1); d.Remaining < tr.p.limit.Burst && got.Allowed && got.Delay == 0 {
		return fmt.Errorf("more than what remains is there: %+v", got)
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
func (tr *trial) reaches(wait time.Duration) bool { return wait < Never-time.Duration(tr.now) }
