package store

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	annKey  = "5:limit3:ann"
	monthly = "quota 100 per month"
)

func (p *replicaPair) spend(l string, cost int64) bucket.Decision {
	p.t.Helper()
	return p.take(bucket.Request{Key: annKey, Limit: bucket.MustParseLimit(l), Cost: cost})
}

func (p *replicaPair) reserve(l, id string, cost int64) {
	p.t.Helper()
	p.take(bucket.Request{Key: annKey, Limit: bucket.MustParseLimit(l), Cost: cost, ID: id, Reserve: time.Minute})
}

func (p *replicaPair) finish(id string, cost int64) {
	p.t.Helper()
	p.settle(bucket.Settlement{Key: annKey, ID: id, Cost: cost})
}

func (p *replicaPair) wait(d time.Duration) {
	p.flush()
	p.now += bucket.Instant(d)
}

// useRate switches the key to a rate limit, and waits until its bucket is full.
func (p *replicaPair) useRate() {
	p.spend("1000/s", 1)
	p.wait(time.Second)
}

func (p *replicaPair) wantLeft(l string, want int64) {
	p.t.Helper()
	level, err := p.holder.Level(p.now, 0, annKey, bucket.MustParseLimit(l))
	if got := p.spend(l, 0).Remaining; got != want || level.Left != want || err != nil {
		p.t.Errorf("%d are left of %s, and Level returns %+v, %v; want %d", got, l, level, err, want)
	}
}

// A key that switches limits parks its quota debt, here 80 of 100, and resumes it on return.
// Sweeps, handoffs and failovers change nothing.
func TestReturnToMonth(t *testing.T) {
	type step = func(p *replicaPair)
	spend := func(l string, cost int64) step { return func(p *replicaPair) { p.spend(l, cost) } }
	reserve := func(l string, cost int64) step { return func(p *replicaPair) { p.reserve(l, "id", cost) } }
	finish := func(cost int64) step { return func(p *replicaPair) { p.finish("id", cost) } }
	wait := func(d time.Duration) step { return func(p *replicaPair) { p.wait(d) } }
	useRate, back := (*replicaPair).useRate, spend(monthly, 1)
	reset := func(p *replicaPair) { p.must(p.holder.Reset(0, annKey)) }
	give := func(p *replicaPair) {
		_, _, err := p.holder.Credit(p.now, 0, &bucket.Request{Key: annKey, Limit: bucket.MustParseLimit(monthly), Cost: 30})
		p.must(err)
	}
	renew := func(p *replicaPair) { p.settle(bucket.Settlement{Key: annKey, ID: "id", Renew: time.Hour}) }
	for name, c := range map[string]struct {
		steps []step
		left  int64
	}{
		"a rate":                      {[]step{useRate, back}, 19},
		"a rate, again and again":     {[]step{useRate, back, useRate, back, useRate, back}, 17},
		"another amount":              {[]step{spend("quota 500 per month", 10)}, 10},
		"a day":                       {[]step{spend("quota 500 per day", 10)}, 10},
		"a day that ends":             {[]step{spend("quota 500 per day", 10), wait(day)}, 20},
		"a month that ends earlier":   {[]step{spend("quota 100 per month in Asia/Tokyo", 1), wait(2*day + 4*time.Hour)}, 20},
		"a billing day that comes":    {[]step{spend("quota 100 per month from day 31", 1), wait(2 * day)}, 20},
		"three kinds":                 {[]step{spend("window 90 per 1m", 1), wait(time.Minute), useRate, spend("quota 5", 1), back}, 19},
		"deny and slots":              {[]step{useRate, spend("deny", 1), reserve("concurrency 1", 1)}, 20},
		"the month ends":              {[]step{useRate, wait(3 * day)}, 100},
		"a reset":                     {[]step{useRate, reset}, 100},
		"a reset before":              {[]step{reset, useRate}, 100},
		"tokens refunded":             {[]step{useRate, give, useRate}, 50},
		"settled meanwhile":           {[]step{reserve(monthly, 15), useRate, finish(5)}, 15},
		"settled for more":            {[]step{reserve(monthly, 5), useRate, finish(15)}, 5},
		"settled afterwards":          {[]step{reserve(monthly, 15), useRate, back, finish(5)}, 14},
		"renewed meanwhile":           {[]step{reserve(monthly, 15), useRate, renew, wait(5 * time.Minute), finish(5)}, 15},
		"expired meanwhile":           {[]step{reserve(monthly, 15), useRate, wait(15 * time.Minute), finish(5)}, 5},
		"settled late meanwhile":      {[]step{reserve(monthly, 15), useRate, wait(5 * time.Minute), finish(5)}, 15},
		"reserved meanwhile":          {[]step{useRate, reserve("100/h", 15), back, finish(5)}, 14},
		"reserved and ended outside":  {[]step{useRate, reserve("100/h", 15), finish(5)}, 20},
		"settled under a new amount":  {[]step{reserve(monthly, 15), spend("quota 500 per month", 1), finish(5)}, 14},
		"reserved with another month": {[]step{reserve("quota 500 per month", 300), useRate, back, finish(5)}, 15},
	} {
		for between, do := range map[string]step{
			"nothing":  func(*replicaPair) {},
			"sweep":    (*replicaPair).sweep,
			"handoff":  func(p *replicaPair) { p.move(p.holder) },
			"failover": func(p *replicaPair) { p.flush(); p.move(p.heir) },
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

// An active reservation adds to the parked debt, even if refill has replaced its tokens.
func TestReturnWithRefilledReservation(t *testing.T) {
	p := newPair(t)
	p.spend(monthly, 80)
	p.reserve("1000/s", "id", 15)
	p.wait(time.Second)
	p.spend(monthly, 1)
	p.finish("id", 15)
	p.wantLeft(monthly, 4)
}

// Reordering leaves a stale parked debt at the heir. It must not undo a later reset or refund.
func TestStaleParkedDebtAtHeir(t *testing.T) {
	for left, lower := range map[int64]func(*Store, bucket.Instant) error{
		100: func(s *Store, _ bucket.Instant) error { return s.Reset(0, annKey) },
		49: func(s *Store, now bucket.Instant) error {
			_, _, err := s.Credit(now, 0, &bucket.Request{Key: annKey, Limit: bucket.MustParseLimit(monthly), Cost: 30})
			return err
		},
	} {
		p := newPair(t)
		p.spend(monthly, 80)
		p.useRate()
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

// A key whose billing day changes keeps its debt until the new month ends.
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

func TestReturnToQuota(t *testing.T) {
	p := newPair(t)
	p.spend("quota 100", 80)
	p.useRate()
	p.wait(year)
	p.sweep()
	p.wantLeft("quota 120", 40)
}

// The borrower returns (Returned) all tokens that it was granted (Leased) while the key had a rate limit.
func TestReturnedLeaseLeavesQuotaSpent(t *testing.T) {
	p := newPair(t)
	p.spend("quota 100", 80)
	p.useRate()
	r := bucket.Request{Key: annKey, Limit: bucket.MustParseLimit("1000/s"), Cost: 40}
	lend := func(ln Lending) Lending {
		ln.Borrower, ln.For = "b", time.Second
		_, err := p.holder.Lend(p.now, 0, &r, &ln)
		p.must(err)
		p.holder.Lent(0, annKey, &ln)
		return ln
	}
	lend(Lending{Serial: 1})
	held := lend(Lending{Serial: 2}).Leased
	if held == 0 {
		t.Fatal("nothing was lent")
	}
	p.spend("quota 100", 1)
	r.Cost = 0
	lend(Lending{Serial: 3, Returned: held})
	p.wantLeft("quota 100", 19)
}

func TestRefundUnderAnotherAmount(t *testing.T) {
	p := newPair(t)
	holds, err := p.holder.TakeAll(0, []Item{{Request: &bucket.Request{Key: annKey, Limit: bucket.MustParseLimit(monthly), Cost: 30}}}, true)
	p.must(err)
	p.spend("quota 500 per month", 5)
	p.holder.Refund(0, holds)
	p.wantLeft(monthly, 95)
}

// The month's larger debt counts, in either merge order.
func TestMergeWithParkedDebt(t *testing.T) {
	for _, spent := range [][2]int64{{80, 10}, {10, 80}} {
		for _, into := range []int{0, 1} {
			sides := [2]*replicaPair{newPair(t), newPair(t)}
			for i, p := range sides {
				p.spend(monthly, spent[i])
			}
			sides[0].spend("1/s burst 100", 1)
			for _, after := range []time.Duration{0, time.Hour} { // after an hour, only the parked debt is left to export
				p := sides[into]
				merged := &replicaPair{t: t, holder: p.copyOf(p.holder), now: bucket.Instant(after)}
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
	for i := range 3 * maxParked {
		p.spend(fmt.Sprintf("window 1000 per %dm", i+2), 1)
		p.flush()
	}
	for _, s := range []*Store{p.holder, p.heir} {
		if got := s.Stats(); got.Keys != 1+maxParked || got.Evicted == 0 {
			t.Errorf("%+v, want %d keys and evictions", got, 1+maxParked)
		}
		p.must(s.checkInvariants())
	}
	p.useRate()
	p.wantLeft(monthly, 20)
}

// In a full store, a parked debt displaces a bucket of the limit with the most keys.
func TestParkInFullStore(t *testing.T) {
	p := newPair(t)
	p.holder = storeOf(t, Config{Partitions: 1, MaxKeys: 10})
	p.spend(monthly, 80)
	for i := range 9 {
		p.take(bucket.Request{Key: fmt.Sprint(i), Limit: bucket.Limit{Burst: 5}, Cost: 1})
	}
	if p.spend("10/s", 1).Allowed {
		t.Error("the rate's bucket does not owe the month's tokens")
	}
	p.useRate()
	p.wantLeft(monthly, 20)
	p.must(p.holder.checkInvariants())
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
	p.useRate()
	wantFound()
	p.sweep()
	wantFound()
	states := p.holder.Export(p.now, 0)
	if len(states) != 2 {
		t.Fatalf("Export = %+v, want two parked debts", states)
	}
	if _, err := p.holder.Take(p.now, 0, &bucket.Request{Key: states[0].Key, Limit: states[0].Limit, Cost: 1}); !errors.Is(err, bucket.ErrKey) {
		t.Errorf("Take of a parked key: %v, want ErrKey", err)
	}
	states[0].Limit = states[1].Limit
	if err := p.heir.Import(p.now, 0, states[:1]); !errors.Is(err, bucket.ErrKey) {
		t.Errorf("Import under another period: %v, want ErrKey", err)
	}
}
