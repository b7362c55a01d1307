package bucket

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

const (
	annKey  = "5:limit3:ann"
	monthly = "quota 100 per month"
)

func (p *pair) spend(l string, cost int64) Decision {
	p.t.Helper()
	return p.take(Request{Key: annKey, Limit: MustParseLimit(l), Cost: cost})
}

func (p *pair) reserve(l, id string, cost int64) {
	p.t.Helper()
	p.take(Request{Key: annKey, Limit: MustParseLimit(l), Cost: cost, ID: id, Reserve: time.Minute})
}

func (p *pair) finish(id string, cost int64) {
	p.t.Helper()
	p.settle(Settlement{Key: annKey, ID: id, Cost: cost})
}

func (p *pair) wait(d time.Duration) {
	p.flush()
	p.now += Instant(d)
}

// visit gives the key a rate until its bucket is full.
func (p *pair) visit() {
	p.spend("1000/s", 1)
	p.wait(time.Second)
}

func (p *pair) wantLeft(l string, want int64) {
	p.t.Helper()
	level, err := p.holder.Level(p.now, 0, annKey, MustParseLimit(l))
	if got := p.spend(l, 0).Remaining; got != want || level.Left != want || err != nil {
		p.t.Errorf("%d are left of %s, and Level returns %+v, %v; want %d", got, l, level, err, want)
	}
}

// A key has spent 80 of the month's 100, and has other limits for a while. Each step may be followed by a sweep, a handoff or a
// takeover, which change nothing.
func TestReturnToMonth(t *testing.T) {
	type step = func(p *pair)
	spend := func(l string, cost int64) step { return func(p *pair) { p.spend(l, cost) } }
	reserve := func(l string, cost int64) step { return func(p *pair) { p.reserve(l, "id", cost) } }
	finish := func(cost int64) step { return func(p *pair) { p.finish("id", cost) } }
	wait := func(d time.Duration) step { return func(p *pair) { p.wait(d) } }
	visit, back := (*pair).visit, spend(monthly, 1)
	reset := func(p *pair) { p.must(p.holder.Reset(0, annKey)) }
	give := func(p *pair) {
		_, _, err := p.holder.Give(p.now, 0, &Request{Key: annKey, Limit: MustParseLimit(monthly), Cost: 30})
		p.must(err)
	}
	renew := func(p *pair) { p.settle(Settlement{Key: annKey, ID: "id", Renew: time.Hour}) }
	for name, c := range map[string]struct {
		steps []step
		left  int64
	}{
		"a rate":                      {[]step{visit, back}, 19},
		"a rate, again and again":     {[]step{visit, back, visit, back, visit, back}, 17},
		"another amount":              {[]step{spend("quota 500 per month", 10)}, 10},
		"a day":                       {[]step{spend("quota 500 per day", 10)}, 10},
		"a day that ends":             {[]step{spend("quota 500 per day", 10), wait(day)}, 20},
		"a month that ends earlier":   {[]step{spend("quota 100 per month in Asia/Tokyo", 1), wait(2*day + 4*time.Hour)}, 20},
		"a billing day that comes":    {[]step{spend("quota 100 per month from day 31", 1), wait(2 * day)}, 20},
		"three kinds":                 {[]step{spend("window 90 per 1m", 1), wait(time.Minute), visit, spend("quota 5", 1), back}, 19},
		"deny and slots":              {[]step{visit, spend("deny", 1), reserve("concurrency 1", 1)}, 20},
		"the month ends":              {[]step{visit, wait(3 * day)}, 100},
		"a reset":                     {[]step{visit, reset}, 100},
		"a reset before":              {[]step{reset, visit}, 100},
		"tokens given back":           {[]step{visit, give, visit}, 50},
		"settled meanwhile":           {[]step{reserve(monthly, 15), visit, finish(5)}, 15},
		"settled for more":            {[]step{reserve(monthly, 5), visit, finish(15)}, 5},
		"settled afterwards":          {[]step{reserve(monthly, 15), visit, back, finish(5)}, 14},
		"renewed meanwhile":           {[]step{reserve(monthly, 15), visit, renew, wait(5 * time.Minute), finish(5)}, 15},
		"expired meanwhile":           {[]step{reserve(monthly, 15), visit, wait(15 * time.Minute), finish(5)}, 5},
		"settled late meanwhile":      {[]step{reserve(monthly, 15), visit, wait(5 * time.Minute), finish(5)}, 15},
		"reserved meanwhile":          {[]step{visit, reserve("100/h", 15), back, finish(5)}, 14},
		"reserved and ended outside":  {[]step{visit, reserve("100/h", 15), finish(5)}, 20},
		"settled under a new amount":  {[]step{reserve(monthly, 15), spend("quota 500 per month", 1), finish(5)}, 14},
		"reserved with another month": {[]step{reserve("quota 500 per month", 300), visit, back, finish(5)}, 15},
	} {
		for between, do := range map[string]step{
			"nothing":  func(*pair) {},
			"sweep":    (*pair).sweep,
			"handoff":  func(p *pair) { p.move(p.holder) },
			"takeover": func(p *pair) { p.flush(); p.move(p.heir) },
		} {
			t.Run(name+"/"+between, func(t *testing.T) {
				p := newPair(t)
				p.spend(monthly, 80)
				for _, step := range c.steps {
					step(p)
					do(p)
				}
				p.wantLeft(monthly, c.left)
			})
		}
	}
}

// A reservation that is living when the key returns is added to the parked debt, although refill has replaced its tokens.
func TestReturnWithRefilledReservation(t *testing.T) {
	p := newPair(t)
	p.spend(monthly, 80)
	p.reserve("1000/s", "id", 15)
	p.wait(time.Second)
	p.spend(monthly, 1)
	p.finish("id", 15)
	p.wantLeft(monthly, 4)
}

// The message that ends a parked debt is overtaken, so the heir keeps that debt. It does not undo a later reset or refund.
func TestStaleParkedDebtAtHeir(t *testing.T) {
	for left, lower := range map[int64]func(*Store, Instant) error{
		100: func(s *Store, _ Instant) error { return s.Reset(0, annKey) },
		49: func(s *Store, now Instant) error {
			_, _, err := s.Give(now, 0, &Request{Key: annKey, Limit: MustParseLimit(monthly), Cost: 30})
			return err
		},
	} {
		p := newPair(t)
		p.spend(monthly, 80)
		p.visit()
		p.spend(monthly, 1)
		for _, c := range p.holder.Changes(p.now, 10, nil) {
			p.must(p.heir.Follow(p.now, 0, []State{c.State}))
		}
		p.sweep()
		p.must(lower(p.holder, p.now))
		p.flush()
		p.move(p.heir)
		p.wantLeft(monthly, left)
	}
}

// Each billing day has its own months, also in one store. A key whose day changes keeps its debt until the new month ends.
func TestChangeOfBillingDay(t *testing.T) {
	const from5, from15 = "quota 100 per month from day 5", "quota 100 per month from day 15"
	p := newPair(t)
	first := p.spend(monthly, 80).ResetAfter
	if d := p.spend(from15, 5); d.Remaining != 15 || d.ResetAfter != first+14*day {
		t.Errorf("after the change: %+v, want 15 tokens until 14 days after the month's end in %v", d, first)
	}
	p.wait(first)
	p.move(p.heir)
	p.wantLeft(from15, 15)
	p.spend(from5, 1)
	p.wait(4 * day)
	p.wantLeft(from5, 100)
	p.wantLeft(from15, 15)
	p.wait(10 * day)
	p.wantLeft(from15, 100)
}

// The spent tokens of a quota without a period stay spent.
func TestReturnToQuota(t *testing.T) {
	p := newPair(t)
	p.spend("quota 100", 80)
	p.visit()
	p.wait(year)
	p.sweep()
	p.wantLeft("quota 120", 40)
}

// Tokens that a borrower returns do not lower the debt that a key has resumed.
func TestReturnedLeaseLeavesQuotaSpent(t *testing.T) {
	p := newPair(t)
	p.spend("quota 100", 80)
	p.visit()
	r := Request{Key: annKey, Limit: MustParseLimit("1000/s"), Cost: 40}
	lend := func(ln Lending) Lending {
		ln.To, ln.For = "b", time.Second
		_, err := p.holder.Lend(p.now, 0, &r, &ln)
		p.must(err)
		p.holder.Lent(0, annKey, &ln)
		return ln
	}
	lend(Lending{Serial: 1})
	held := lend(Lending{Serial: 2}).Held
	if held == 0 {
		t.Fatal("nothing was lent")
	}
	p.spend("quota 100", 1)
	r.Cost = 0
	lend(Lending{Serial: 3, Back: held})
	p.wantLeft("quota 100", 19)
}

// A charge gets its refund although the amount of its quota has changed.
func TestRefundUnderAnotherAmount(t *testing.T) {
	p := newPair(t)
	holds, err := p.holder.TakeAll(0, []Item{{Request: &Request{Key: annKey, Limit: MustParseLimit(monthly), Cost: 30}}}, true)
	p.must(err)
	p.spend("quota 500 per month", 5)
	p.holder.Refund(0, holds)
	p.wantLeft(monthly, 95)
}

// Two copies are merged in any order, of which one has left the month. The larger debt of the month counts.
func TestMergeWithParkedDebt(t *testing.T) {
	for _, spent := range [][2]int64{{80, 10}, {10, 80}} {
		for _, into := range []int{0, 1} {
			sides := [2]*pair{newPair(t), newPair(t)}
			for i, p := range sides {
				p.spend(monthly, spent[i])
			}
			sides[0].spend("1/s burst 100", 1)
			for _, after := range []time.Duration{0, time.Hour} { // after an hour, only the parked debt is left to export
				p := sides[into]
				merged := &pair{t: t, holder: p.copyOf(p.holder), now: Instant(after)}
				merged.must(merged.holder.Import(merged.now, 0, sides[1-into].holder.Export(merged.now, 0)))
				if left := merged.spend(monthly, 0).Remaining; left < 19 || left > 20 {
					t.Errorf("spent %v, merged into side %d after %v: %d are left, want 19 or 20", spent, into, after, left)
				}
			}
		}
	}
}

// A key keeps the periods that end last, here and at its replica.
func TestParkedPeriodsAreBounded(t *testing.T) {
	p := newPair(t)
	p.spend(monthly, 80)
	for i := range 3 * parkedMost {
		p.spend(fmt.Sprintf("window 1000 per %dm", i+2), 1)
		p.flush()
	}
	for _, s := range []*Store{p.holder, p.heir} {
		if got := s.Stats(); got.Keys != 1+parkedMost || got.Evicted == 0 {
			t.Errorf("%+v, want %d keys and evictions", got, 1+parkedMost)
		}
		p.must(s.intact())
	}
	p.visit()
	p.wantLeft(monthly, 20)
}

// In a full store, a parked debt displaces a bucket of the limit with the most keys.
func TestParkInFullStore(t *testing.T) {
	p := newPair(t)
	p.holder = storeOf(t, StoreConfig{Partitions: 1, MaxKeys: 10})
	p.spend(monthly, 80)
	for i := range 9 {
		p.take(Request{Key: fmt.Sprint(i), Limit: Limit{Burst: 5}, Cost: 1})
	}
	if p.spend("10/s", 1).Allowed {
		t.Error("the rate's bucket does not owe the month's tokens")
	}
	p.visit()
	p.wantLeft(monthly, 20)
	p.must(p.holder.intact())
}

// A parked debt is listed once, under its owner's key. No request can name it, and no State can give it another period.
func TestParkedKeysAreHidden(t *testing.T) {
	p := newPair(t)
	wantFound := func() {
		t.Helper()
		found, _ := p.holder.Find(t.Context(), p.now, []Pattern{{Prefix: "5:limit"}, {}}, 10)
		if found[0].Count != 1 || found[0].Keys[0].Key != annKey || found[1].Count != 0 {
			t.Errorf("Find = %+v, want only %s", found, annKey)
		}
	}
	p.spend(monthly, 80)
	p.spend("quota 100 per day", 1)
	p.visit()
	wantFound()
	p.sweep()
	wantFound()
	states := p.holder.Export(p.now, 0)
	if len(states) != 2 {
		t.Fatalf("Export = %+v, want two parked debts", states)
	}
	if _, err := p.holder.Take(p.now, 0, &Request{Key: states[0].Key, Limit: states[0].Limit, Cost: 1}); !errors.Is(err, ErrKey) {
		t.Errorf("Take of a parked key: %v, want ErrKey", err)
	}
	states[0].Limit = states[1].Limit
	if err := p.heir.Import(p.now, 0, states[:1]); !errors.Is(err, ErrKey) {
		t.Errorf("Import under another period: %v, want ErrKey", err)
	}
}
