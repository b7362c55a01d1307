package borrow

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A storeHolder lends from a real store, as a node does. Its replicas arrive at once.
type storeHolder struct {
	store  *bucket.Store
	now    bucket.Instant
	serial uint64
	asks   int // renewals and checks that reached the holder
}

func (h *storeHolder) Now() bucket.Instant       { return h.now }
func (h *storeHolder) Holds(ring.Partition) bool { return false }
func (h *storeHolder) NextSerial() uint64        { h.serial++; return h.serial }

func (h *storeHolder) Lend(_ context.Context, r Renewal) (Loan, error) {
	h.asks++
	ln := bucket.Lending{To: "a", Serial: r.Serial, Rest: r.Rest, Back: r.Back, For: core.LeaseFor}
	if r.Lease > core.LeaseFor {
		ln.For, ln.Part = core.LongFor, LongPart
	}
	d, err := h.store.Lend(h.now, 0, &r.Request, &ln)
	h.store.Lent(0, r.Request.Key, &ln)
	return Loan{Holder: "b", Level: d.Remaining, Held: ln.Held, Next: ln.Next, Lease: ln.For}, err
}

// A steady caller checks one key at a node that borrows from a storeHolder.
type steady struct {
	*storeHolder
	t              *testing.T
	b              *Borrower
	r              bucket.Request
	checks, leased int
}

// newSteady returns a caller whose checks have the given cost, and whose bucket has the tokens for that many checks.
func newSteady(t *testing.T, cost, checks int64) *steady {
	t.Helper()
	store, err := bucket.NewStore(bucket.StoreConfig{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	h := &storeHolder{store: store, now: bucket.Instant(time.Minute)}
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Tokens: 1, Per: 20 * time.Second, Burst: cost * checks}, Cost: cost}
	return &steady{storeHolder: h, t: t, b: New(h, nil), r: r}
}

// checkAfter lets d pass, and then makes a check.
func (c *steady) checkAfter(d time.Duration) {
	c.t.Helper()
	c.pass(d)
	c.checks++
	var decision bucket.Decision
	hash := ring.Hash(c.r.Key)
	if l := c.b.Find(hash, c.r.Key); l != nil && c.b.Spend(c.now, l, &c.r, &decision) {
		c.leased++
	} else {
		c.asks++
		decision, err := c.store.Take(c.now, 0, &c.r)
		if err != nil || !decision.Allowed {
			c.t.Fatalf("Take = %+v, %v", decision, err)
		}
		c.b.Record(c.now, hash, 0, &c.r, &decision)
	}
	renewAll(c.b)
}

// pass lets d pass, and renews leases meanwhile.
func (c *steady) pass(d time.Duration) {
	const tick = 100 * time.Millisecond
	end := c.now + bucket.Instant(d)
	for next := c.now + bucket.Instant(tick-time.Duration(c.now)%tick); next <= end && c.b.Count() > 0; next += bucket.Instant(tick) {
		c.now = next
		c.b.RenewDue()
		renewAll(c.b)
	}
	c.now = end
}

// checkAtRandom makes n checks at random moments, with the given mean rate in a second.
func (c *steady) checkAtRandom(n int, rate float64) {
	c.t.Helper()
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		c.checkAfter(time.Duration(random.ExpFloat64() / rate * float64(time.Second)))
	}
}

// Checks at random moments are allowed by a lease from one in 2 s on, and then cost the holder little more than an ask in 4 s. At
// no rate do leases add more than a quarter to the asks. The cost of a check makes no difference.
func TestLeaseOfQuietKey(t *testing.T) {
	for _, tt := range []struct{ rate, leased, asks float64 }{ // the last two for each check
		{0.01, 0, 1.02},
		{0.05, 0, 1.15},
		{0.1, 0, 1.25},
		{0.2, 0.1, 1.25},
		{0.3, 0.4, 1.15},
		{0.5, 0.9, 0.6},
		{1, 0.98, 0.27},
		{5, 0.99, 0.06},
		{40, 0.99, 0.01},
	} {
		for _, cost := range []int64{1, 1000} {
			c := newSteady(t, cost, 100_000)
			c.checkAtRandom(5000, tt.rate)
			leased, asks := float64(c.leased)/float64(c.checks), float64(c.asks)/float64(c.checks)
			if leased < tt.leased || asks > tt.asks {
				t.Errorf("%v checks a second of cost %d: %.3f are leased, with %.3f asks each; want at least %v, and at most %v",
					tt.rate, cost, leased, asks, tt.leased, tt.asks)
			}
		}
	}
}

// A quiet key gets no lease if its bucket has tokens for few checks, however many tokens that is.
func TestLeaseNeedsManyChecks(t *testing.T) {
	for _, cost := range []int64{1, 50, 1000} {
		c := newSteady(t, cost, 1500)
		if c.checkAtRandom(500, 2); c.asks != c.checks {
			t.Errorf("cost %d: %d asks for %d checks, want no asks for leases", cost, c.asks, c.checks)
		}
	}
}

// A long lease outlasts a pause of 8 s, and is given back within 13 s of its last check, whenever that came.
func TestLeaseOutlastsPause(t *testing.T) {
	for n := 10; n < 60; n++ {
		c := newSteady(t, 1, 100_000)
		for range n {
			c.checkAfter(100 * time.Millisecond)
		}
		if c.pass(8*time.Second - 1); c.b.Count() != 1 {
			t.Errorf("%d checks: the lease has ended within 8 s", n)
		}
		if c.pass(5 * time.Second); c.b.Count() != 0 || c.store.Loans(c.now).Tokens != 0 {
			t.Errorf("%d checks: %+v are lent after 13 s, want nothing", n, c.store.Loans(c.now))
		}
	}
}

// A holder without room for more long leases is not asked for one with each check. It still lends to a hot key.
func TestLeaseOfFullHolder(t *testing.T) {
	c := newSteady(t, 1, 100_000_000)
	for i, isLent := 0, true; isLent; i++ {
		r, ln := c.r, bucket.Lending{To: "other", Serial: 1, For: time.Hour, Part: LongPart}
		r.Key, r.Cost = fmt.Sprint("other/", i), minLong
		if _, err := c.store.Lend(c.now, 0, &r, &ln); err != nil {
			t.Fatal(err)
		}
		isLent = ln.Next > 0
	}
	if c.checkAtRandom(500, 5); c.leased != 0 || c.asks > c.checks*11/10 {
		t.Errorf("a quiet key: %d asks for %d checks, of which %d are leased; want a tenth more asks at most", c.asks, c.checks, c.leased)
	}
	c.checkAtRandom(10_000, 1000)
	c.checks, c.leased = 0, 0
	if c.checkAtRandom(10_000, 1000); c.leased < c.checks*99/100 {
		t.Errorf("a hot key: %d of %d checks are leased, want 99 %%", c.leased, c.checks)
	}
}

// A quiet key gets a lease from tokens for 1,536 checks on. The lease never has more than a 64th of them.
func TestLeaseOfSmallBucket(t *testing.T) {
	for _, gap := range []time.Duration{2 * time.Second, 200 * time.Millisecond, 25 * time.Millisecond} {
		for checks := int64(1536 + 12); checks < 3300; checks += 37 {
			c := newSteady(t, 7, checks)
			for i := range 200 {
				if c.checkAfter(gap); i == 11 && c.leased == 0 {
					t.Errorf("a check each %v, tokens for %d: none of 12 is leased", gap, checks)
				}
				if lent := c.store.Loans(c.now).Tokens; lent > c.r.Limit.Burst/LongPart {
					t.Fatalf("a check each %v: %d of %d tokens are lent", gap, lent, c.r.Limit.Burst)
				}
			}
		}
	}
}

// A lease grows to cover the costly checks of a key that also has cheap ones.
func TestLeaseOfUnequalCosts(t *testing.T) {
	for _, costs := range [][]int64{{1, 1000}, {1000, 1}, {1, 1, 1, 1000}, {1, 30, 1000}, {1000, 1, 30, 1}} {
		c := newSteady(t, 1, 10_000_000)
		for i := range 100 {
			if i == 20 {
				c.leased = 0
			}
			c.r.Cost = costs[i%len(costs)]
			c.checkAfter(time.Second)
		}
		if c.leased != 80 {
			t.Errorf("costs %v: %d of the last 80 checks are leased, want all", costs, c.leased)
		}
	}
}

// If a key gets another limit, its lease ends and the unused tokens come back. That also holds if the borrower goes on under the
// old limit or the new one, and if the old limit returns.
func TestLeaseOfChangedLimit(t *testing.T) {
	changes := map[string]func(l *bucket.Limit){
		"larger":       func(l *bucket.Limit) { l.Burst *= 2 },
		"smaller":      func(l *bucket.Limit) { l.Burst /= 2 },
		"another rate": func(l *bucket.Limit) { l.Per *= 2 },
		"a queue":      func(l *bucket.Limit) { l.Queue = 5 },
	}
	for name, change := range changes {
		for _, gap := range []time.Duration{time.Second, 3 * time.Millisecond} {
			for _, burst := range []int64{64_000, 2000} {
				for _, then := range []string{"nothing", "old", "new", "both"} {
					if lost := lostByChange(t, burst, gap, change, then); lost != 0 {
						t.Errorf("%s, then %s: a check each %v, burst %d: %d tokens are lost", name, then, gap, burst, lost)
					}
				}
			}
		}
	}
}

// lostByChange returns how many tokens are missing that no check took, after the holder has decided on one check under a changed
// limit. The last argument names the limits under which the borrower goes on to ask.
func lostByChange(t *testing.T, burst int64, gap time.Duration, change func(*bucket.Limit), then string) int64 {
	t.Helper()
	c := newSteady(t, 1, burst)
	c.r.Limit.Per = 24 * time.Hour
	for range 200 {
		c.checkAfter(gap)
	}
	old, r := c.r.Limit, c.r
	change(&r.Limit)
	if _, err := c.store.Take(c.now, 0, &r); err != nil {
		t.Fatal(err)
	}
	for _, l := range map[string][]bucket.Limit{"old": {old}, "new": {r.Limit}, "both": {r.Limit, old, r.Limit}}[then] {
		c.r.Limit = l
		for range 100 {
			c.checkAfter(gap)
		}
	}
	c.pass(13 * time.Second)
	r.Cost = 0
	d, err := c.store.Take(c.now, 0, &r)
	if err != nil {
		t.Fatal(err)
	}
	return r.Limit.Burst - int64(c.checks) - 1 - d.Remaining
}
