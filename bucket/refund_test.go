package bucket

import (
	"fmt"
	"math/big"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/internal/ideal"
	"pgregory.net/rapid"
)

// The step "hold" takes tokens and keeps the Receipt, which a later "refund" needs to undo it.

type refundScenario struct {
	Limit Limit
	Start int64
	Steps []refundStep
}

type refundStep struct {
	Do   string
	Step step
	Pick int // index of a receipt or a copy
}

func refundScenarios() *rapid.Generator[refundScenario] {
	return rapid.Custom(func(t *rapid.T) refundScenario {
		return refundScenario{
			Limit: drawSteady(t),
			Start: rapid.Int64Range(0, int64(year)).Draw(t, "start"),
			Steps: rapid.SliceOfN(rapid.Custom(func(t *rapid.T) refundStep {
				return refundStep{
					Do: rapid.SampledFrom([]string{
						"take", "take", "take", "hold", "hold", "refund", "refund", "merge", "charge",
					}).Draw(t, "do"),
					Step: drawStep(t),
					Pick: rapid.IntRange(0, 100).Draw(t, "pick"),
				}
			}), 1, 40).Draw(t, "steps"),
		}
	})
}

// A refunder is Bucket.refund, or has a planted bug.
type refunder func(b *Bucket, now Instant, p *Plan, r Receipt, since int64) int64

type refundableTake struct {
	index   int // index in the admissions
	receipt Receipt
	given   int64 // tokens that all earlier refunds have returned
}

type refundChecker struct {
	checker
	b      Bucket
	refund refunder

	held   []refundableTake
	given  int64
	undone map[int]bool // refunded admissions
	extra  map[int]bool // admissions that are charges
	copies []Bucket
	latest int64 // the latest reading of the clock
	merged int64 // the latest reading at the last merge; later refunds use no older one
}

// verifyRefunds plays s, and checks that unrefunded admissions stay within the limit and that
// refunds create no tokens.
func verifyRefunds(s refundScenario, refund refunder, loose bool) error {
	p, err := NewPlan(s.Limit, time.Unix(0, 0))
	if err != nil {
		return err
	}
	d := refundChecker{
		refund: refund, undone: make(map[int]bool), extra: make(map[int]bool),
		p: p, ideal: newIdeal(s.Limit), now: s.Start,
	}
	for i, st := range s.Steps {
		d.advance(st.Step)
		d.latest = max(d.latest, d.now)
		if st.Do == "refund" {
			d.now = max(d.now, d.merged)
		}
		if !d.step(st) {
			break
		}
		if err := d.checkDebt(); err != nil && !loose {
			return fmt.Errorf("%v (ticks of %dns that pay %d/%d tokens), step %d %v at %d: %w",
				s.Limit, p.tick, p.n, p.p, i, st, d.now, err)
		}
	}
	var kept []ideal.Admission
	for i, a := range d.admitted {
		if !d.undone[i] && !d.extra[i] {
			kept = append(kept, a)
		}
	}
	return newIdeal(s.Limit).CheckAdmitted(kept)
}

// checkDebt compares the debt with an ideal bucket that never saw the refunded takes.
func (d *refundChecker) checkDebt() error {
	m := newIdeal(d.p.Limit())
	for i, a := range d.admitted {
		if !d.undone[i] {
			m.Full = new(big.Int).Add(ideal.Max(m.Full, m.Gain(a.At)), m.Units(a.Cost))
		}
	}
	debt, at := d.b.readTicks(Instant(d.now), d.p)
	full := new(big.Int).Mul(big.NewInt(debt), m.Units(1))
	full.Div(full, big.NewInt(d.p.p)).Add(full, m.Gain(at*d.p.tick))
	if m.Full.Cmp(ideal.Max(full, m.Gain(max(d.now, d.ideal.Last)))) > 0 {
		return fmt.Errorf("the bucket is full at %v/%d ns, at %v/%[2]d without what was refunded", full, d.p.limit.Tokens, m.Full)
	}
	return nil
}

// step plays st. It returns false if the clock would overflow.
func (d *refundChecker) step(st refundStep) bool {
	now := Instant(d.now)
	switch st.Do {
	case "take", "hold":
		cost := d.cost(st.Step)
		d.last = d.b.Take(now, d.p, cost)
		if !d.last.Allowed || cost == 0 {
			break
		}
		if !d.reaches(d.last.Delay) {
			return false
		}
		if st.Do == "hold" {
			d.held = append(d.held, refundableTake{len(d.admitted), d.b.Receipt(d.p, cost), d.given})
		}
		d.admit(now+Instant(d.last.Delay), cost)
	case "charge":
		cost := d.cost(st.Step)
		if debt, _ := d.b.readTicks(now, d.p); cost > 0 && d.p.limit.Queue == 0 && debt+d.p.Units(cost) <= MaxDebt {
			d.b.Charge(now, d.p, cost)
			d.extra[len(d.admitted)] = true
			d.admit(now, cost)
		}
	case "refund":
		if len(d.held) > 0 {
			i := st.Pick % len(d.held)
			h := d.held[i]
			d.held = append(d.held[:i], d.held[i+1:]...)
			since := d.given - h.given
			if d.p.n == 0 {
				since = 0
			}
			units := d.refund(&d.b, now, d.p, h.receipt, since)
			d.given += units
			if units > 0 {
				d.ideal.Last = max(d.ideal.Last, d.now) // the bucket has seen the time d.now
			}
			d.undone[h.index] = true
		}
	case "merge":
		if len(d.copies) > 0 {
			d.b.merge(d.p, d.copies[st.Pick%len(d.copies)])
			d.merged = d.latest
		}
	}
	d.copies = append(d.copies, d.b)
	return true
}

func (d *refundChecker) admit(at Instant, cost int64) {
	d.ideal.Last = max(d.ideal.Last, d.now)
	d.admitted = append(d.admitted, ideal.Admission{At: max(int64(at), d.ideal.Last), Cost: cost})
}

func TestRefundsKeepTheBound(t *testing.T) {
	checkMany(t, 50, func(t *rapid.T) {
		if err := verifyRefunds(refundScenarios().Draw(t, "scenario"), (*Bucket).refund, false); err != nil {
			t.Fatal(err)
		}
	})
}

// retakenRefund takes all tokens of the first refund again before the second.
func retakenRefund() refundScenario {
	do := func(do, move string, part int64, cost string) refundStep {
		return refundStep{Do: do, Step: step{Move: move, Part: part, Cost: cost}}
	}
	return refundScenario{Limit: Limit{Tokens: 1, Per: time.Second, Burst: 5}, Steps: []refundStep{
		do("hold", "", 3, "few"), do("hold", "", 0, "one"), do("refund", "", 0, ""),
		do("take", "token", 1000, "all"), do("refund", "", 0, ""), do("take", "", 0, "one"),
	}}
}

func TestCheckerFindsExcessRefunds(t *testing.T) {
	for name, bug := range map[string]refunder{
		"gives everything": func(b *Bucket, now Instant, p *Plan, r Receipt, _ int64) int64 {
			debt, at := b.readTicks(now, p)
			units := min(debt, r.units)
			b.debt, b.at = debt-units, at
			return units
		},
		"forgets other refunds": func(b *Bucket, now Instant, p *Plan, r Receipt, _ int64) int64 {
			return b.refund(now, p, r, 0)
		},
		"forgets the queue": func(b *Bucket, now Instant, p *Plan, r Receipt, since int64) int64 {
			return b.refund(now, changedPlan(p, func(q *Plan) { q.kind = steady{} }), r, since)
		},
		"uses the current debt as the minimum": func(b *Bucket, now Instant, p *Plan, r Receipt, since int64) int64 {
			debt, _ := b.readTicks(now, p)
			r.owed = max(r.owed, debt)
			r.at = p.floor(now)
			return b.refund(now, p, r, since)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := retakenRefund()
			for seed := range 20_000 {
				if err := verifyRefunds(d, bug, true); err != nil {
					t.Logf("scenario %d: %v", seed, err)
					return
				}
				d = refundScenarios().Example(seed)
			}
			t.Error("no scenario finds the bug")
		})
	}
}

// A refund is complete if the prior debt covers the refill since the take.
func TestRefundAmounts(t *testing.T) {
	second := Instant(time.Second)
	steady := Limit{Tokens: 10, Per: time.Second, Burst: 100}
	for _, c := range []struct {
		name   string
		limit  Limit
		before int64 // taken before
		after  int64 // taken after
		at     Instant
		want   int64 // tokens returned, out of 20
	}{
		{"immediately", steady, 0, 0, 0, 20},
		{"immediately, others after it", steady, 0, 50, 0, 20},
		{"when half is refilled", steady, 0, 0, second, 10},
		{"when all is refilled", steady, 0, 0, 2 * second, 0},
		{"when all is refilled and taken again", steady, 0, 80, 2 * second, 0},
		{"from a busy bucket", steady, 50, 30, 5 * second, 20},
		{"when a busy bucket was perhaps full", steady, 50, 30, 6 * second, 10},
		{"when a busy bucket was perhaps full for long", steady, 50, 30, 7 * second, 0},
		{"a quota, after years", Limit{Burst: 100}, 50, 30, Instant(year), 20},
		{"a quota, nothing else taken", Limit{Burst: 100}, 0, 0, Instant(year), 20},
		{"a window", Limit{Burst: 100, Window: Day}, 50, 30, Instant(time.Hour), 20},
		{"a window, over", Limit{Burst: 100, Window: Day}, 50, 30, Instant(day), 0},
		{"a queue, the last in it", Limit{Tokens: 10, Per: time.Second, Burst: 20, Queue: 100}, 50, 0, second, 20},
		{"a queue, others behind", Limit{Tokens: 10, Per: time.Second, Burst: 20, Queue: 100}, 50, 20, second, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := planOf(t, c.limit)
			var b Bucket
			take := func(tokens int64) {
				for ; tokens > 0; tokens -= 10 {
					if d := b.Take(0, p, min(tokens, 10)); !d.Allowed {
						t.Fatalf("denied: %+v", d)
					}
				}
			}
			take(c.before)
			b.Take(0, p, 20)
			r := b.Receipt(p, 20)
			take(c.after)
			if got, want := b.refund(c.at, p, r, 0), c.want*p.p; got != want {
				t.Errorf("Refund = %d/%d tokens, want %d", got, p.p, c.want)
			}
		})
	}
}

// Refunds of overlapping takes, in either order, create no tokens, however much is refilled and
// taken between them. Random scenarios rarely have that shape, so this test tries all small ones.
func TestOverlappingRefundsCreateNoTokens(t *testing.T) {
	const burst = 8
	p := planOf(t, Limit{Tokens: 1, Per: time.Second, Burst: burst})
	check := func(costs [2]int64, first int, now Instant, retaken int64) {
		var b Bucket
		var receipts [2]Receipt
		for i, cost := range costs {
			b.Take(0, p, cost)
			receipts[i] = b.Receipt(p, cost)
		}
		since := b.refund(0, p, receipts[first], 0)
		if !b.Take(now, p, retaken).Allowed {
			return
		}
		b.refund(now, p, receipts[1-first], since)
		if left := b.Take(now, p, 0).Remaining; left > burst-retaken {
			t.Fatalf("costs %v, take %d refunded first: %d tokens are left just after taking %d at %v", costs, first, left, retaken, now)
		}
	}
	for a := int64(1); a < burst; a++ {
		for b := int64(1); a+b <= burst; b++ {
			for seconds := range Instant(burst) {
				for retaken := range int64(burst + 1) {
					check([2]int64{a, b}, 0, seconds*Instant(time.Second), retaken)
					check([2]int64{a, b}, 1, seconds*Instant(time.Second), retaken)
				}
			}
		}
	}
}
