package oracle

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Ledger verifies a recorded history of calls. Refusals.Wrong counts false rejections. Levels
// bounds an ideal bucket's tokens from below, and Spare returns those that it certainly had beyond
// the tolerance, an allowance for leased tokens.

// A smallHistory has so few calls and moments that a test can try every order. Its times are whole seconds.
type smallHistory struct {
	limit    bucket.Limit
	calls    []Call // admitted or unanswered
	rejected Call
}

// lastSecond is the latest time in a smallHistory.
const lastSecond = 8

// randomHistory returns the history of a seed.
func randomHistory(seed uint64) smallHistory {
	r := rand.New(rand.NewPCG(seed, 1))
	limits := []bucket.Limit{
		{Tokens: 1, Per: time.Second, Burst: 4},
		{Tokens: 2, Per: 3 * time.Second, Burst: 5},
		{Tokens: 32, Per: time.Second, Burst: 200}, // may be leased
		{Burst: 6},
		{Window: bucket.Fixed, Per: 3 * time.Second, Burst: 4},
		{Window: bucket.Concurrency, Burst: 4},
	}
	h := smallHistory{limit: limits[r.IntN(len(limits))]}
	random := func(outcome Outcome) Call {
		began := r.IntN(lastSecond + 1)
		ended := min(began+r.IntN(4), lastSecond)
		return Call{
			Key: "k", Limit: h.limit.String(), Cost: 1 + r.Int64N(h.limit.Burst*2/3), Outcome: outcome,
			Began: secondAt(began), Ended: secondAt(ended), Freed: secondAt(ended + r.IntN(3)),
		}
	}
	for range 2 + r.IntN(4) {
		h.calls = append(h.calls, random([]Outcome{Admitted, Admitted, Admitted, Unanswered}[r.IntN(4)]))
	}
	h.rejected = random(Denied)
	return h
}

func secondAt(s int) Moment { return Moment{Unix: time.Duration(s) * time.Second, Number: true} }

func secondOf(m Moment) int { return int(m.Unix / time.Second) }

// mayReject reports whether the ideal bucket rejects h.rejected in some order. It tries every moment
// for each call after the first len(chosen), which are charged at the chosen moments.
func (h *smallHistory) mayReject(chosen []int) bool {
	if len(chosen) == len(h.calls) {
		return h.rejects(chosen)
	}
	c := h.calls[len(chosen)]
	last := secondOf(c.Ended)
	if c.Outcome == Unanswered {
		last = lastSecond + 1 // stands for never
	}
	for at := secondOf(c.Began); at <= last; at++ {
		if h.mayReject(append(chosen, at)) {
			return true
		}
	}
	return false
}

// rejects runs a plain bucket, second by second, with each call charged at its chosen moment. It
// reports whether the bucket lacks tokens at some moment of the rejected call. Amounts are in thirds
// of a token.
func (h *smallHistory) rejects(chosen []int) bool {
	l, per := h.limit, int64(h.limit.Per/time.Second)
	var refill, tolerance int64
	if l.Tokens > 0 {
		refill = 3 * l.Tokens / per
	}
	if l.Burst >= 100 {
		tolerance = refill
	}
	level := 3 * l.Burst
	for now := range secondOf(h.rejected.Ended) + 1 {
		level = min(level+refill, 3*l.Burst)
		if l.Window == bucket.Fixed && int64(now)%per == 0 {
			level = 3 * l.Burst
		}
		for i, c := range h.calls {
			if l.Window == bucket.Concurrency && c.Outcome == Admitted && secondOf(c.Freed) == now-1 {
				level += 3 * c.Cost
			}
			if chosen[i] == now {
				level -= 3 * c.Cost
			}
		}
		if now >= secondOf(h.rejected.Began) && level < 3*h.rejected.Cost+tolerance {
			return true
		}
	}
	return false
}

// A rejection is reported if and only if no ordering of the calls explains it.
func TestRejectionsAgainstEveryOrder(t *testing.T) {
	testtier.Slow(t)
	const seeds = 20_000
	violations := map[bucket.Limit]int{}
	for seed := range uint64(seeds) {
		h := randomHistory(seed)
		var l Ledger
		for i, c := range append(slices.Clone(h.calls), h.rejected) {
			if err := l.Add(i+1, &c); err != nil {
				t.Fatal(err)
			}
		}
		r, err := l.Judge()
		if err != nil {
			t.Fatal(err)
		}
		if explained := h.mayReject(nil); explained == (r.Refusals.Wrong > 0) {
			t.Fatalf("seed %d: %d false rejections, and some order explains the rejection: %v\n%+v", seed, r.Refusals.Wrong, explained, h)
		}
		violations[h.limit] += r.Refusals.Wrong
	}
	for limit, wrong := range violations {
		if all := seeds / len(violations); wrong < all/5 || wrong > all*4/5 {
			t.Errorf("%v: %d of some %d rejections are wrong, want many of both kinds", limit, wrong, all)
		}
	}
}

// Lost refill lowers the level by the tokens of that time, until the bucket is full again.
func TestLostRefill(t *testing.T) {
	l := bucket.Limit{Tokens: 10, Per: time.Second, Burst: 20}
	v, err := NewLevels(l, []Charge{{Cost: 20}, {From: time.Second, To: time.Second, Refill: 300 * time.Millisecond}}, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	for at, want := range map[time.Duration]int64{900 * time.Millisecond: 9, time.Second: 7, 2 * time.Second: 17, time.Hour: 20} {
		if got := v.Spare(at, at); got != want {
			t.Errorf("%d tokens at %v, want %d", got, at, want)
		}
	}
}

// Only limits that can be leased have a tolerance.
func TestTolerance(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1920/m": time.Second, "32/s burst 100": time.Second, "1919/m": 0, "99/s": 0, "100/s queue 5": 0,
		"quota 1000": 0, "quota 1000 per day": 0, "window 1000 per 1s": 0, "concurrency 1000": 0,
	} {
		l, err := bucket.ParseLimit(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := Tolerance(l); got != want || l.Lendable() != (got > 0) {
			t.Errorf("%s: the tolerance is %v, want %v; lendable: %v", text, got, want, l.Lendable())
		}
	}
}
