package lease

import (
	"context"
	"errors"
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
	asks   int  // renewals and checks that reached the holder
	isMute bool // renewals are carried out, but their answers are lost
}

func (h *storeHolder) Now() bucket.Instant       { return h.now }
func (h *storeHolder) Holds(ring.Partition) bool { return false }
func (h *storeHolder) NextSerial() uint64        { h.serial++; return h.serial }

func (h *storeHolder) Lend(_ context.Context, r Renewal) (Loan, error) {
	h.asks++
	ln := bucket.Lending{To: "a", Serial: r.Serial, Rest: r.Rest, Back: r.Back, For: core.LeaseFor}
	d, err := h.store.Lend(h.now, 0, &r.Request, &ln)
	h.store.Lent(0, r.Request.Key, &ln)
	if h.isMute {
		return Loan{}, errors.New("no answer")
	}
	return Loan{Holder: "b", Level: d.Remaining, Held: ln.Held, Next: ln.Next, Lease: ln.For}, err
}

// A steady caller checks one key at a node that borrows from a storeHolder.
type steady struct {
	*storeHolder
	t              *testing.T
	b              *Borrower
	r              bucket.Request
	checks, leased int
	ideal          *bucket.Store // is charged for the same checks, and lends nothing
}

// newSteady returns a caller whose checks have the given limit and cost. Half of the bucket is spent, so that refill does not
// hide a loss of tokens.
func newSteady(t *testing.T, limit string, cost int64) *steady {
	t.Helper()
	l, err := bucket.ParseLimit(limit)
	store, storeErr := bucket.NewStore(bucket.StoreConfig{Partitions: 1})
	ideal, idealErr := bucket.NewStore(bucket.StoreConfig{Partitions: 1})
	if err := errors.Join(err, storeErr, idealErr); err != nil {
		t.Fatal(err)
	}
	h := &storeHolder{store: store, now: bucket.Instant(time.Minute)}
	c := &steady{storeHolder: h, t: t, b: New(h, 0, nil), r: bucket.Request{Key: "k", Limit: l, Cost: cost}, ideal: ideal}
	c.takeFromBoth(bucket.Request{Key: "k", Limit: l, Cost: l.Burst / 2})
	return c
}

// take returns the decision of s on r, which must be allowed.
func (c *steady) take(s *bucket.Store, r bucket.Request) bucket.Decision {
	c.t.Helper()
	d, err := s.Take(c.now, 0, &r)
	if err != nil || !d.Allowed {
		c.t.Fatalf("Take = %+v, %v", d, err)
	}
	return d
}

// takeFromBoth charges r at the holder, and returns how many tokens the holder's bucket lacks compared with the ideal one.
func (c *steady) takeFromBoth(r bucket.Request) (lost int64) {
	c.t.Helper()
	return c.take(c.ideal, r).Remaining - c.take(c.store, r).Remaining
}

// lost waits until the lease has ended, and returns how many tokens are missing under l that no check took.
func (c *steady) lost(l bucket.Limit) int64 {
	c.t.Helper()
	c.pass(2 * time.Second)
	return c.takeFromBoth(bucket.Request{Key: "k", Limit: l})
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
		decision = c.take(c.store, c.r)
		c.b.Record(c.now, hash, 0, &c.r, &decision)
	}
	c.take(c.ideal, c.r)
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

// Only a hot key gets a lease, and only if its rate is fast enough to cover several of its checks. For other keys the holder
// gets nothing but the checks.
func TestLeaseOnlyOfHotKey(t *testing.T) {
	for _, tt := range []struct {
		limit  string
		cost   int64
		rate   float64
		isLent bool
	}{
		{"10000/s burst 1000000", 1, 1000, true},
		{"10000/s burst 1000000", 5, 1000, true},
		{"10000/s burst 1000000", 1, 5, false},
		{"30000/m burst 10000000", 1000, 1000, false},
		{"1000/m burst 1000000", 1, 1000, false},
		{"500/h burst 1000000", 1, 1000, false},
	} {
		c := newSteady(t, tt.limit, tt.cost)
		c.checkAtRandom(3000, tt.rate)
		if tt.isLent && c.asks > c.checks/10 || !tt.isLent && (c.leased > 0 || c.asks != c.checks) {
			t.Errorf("%+v: %d of %d checks are leased, with %d asks", tt, c.leased, c.checks, c.asks)
		}
		if lost := c.lost(c.r.Limit); lost != 0 {
			t.Errorf("%+v: %d tokens are lost", tt, lost)
		}
	}
}

// Renewals whose answers are lost cost no more than the refill of a second together, however many they are.
func TestLeaseWithLostAnswers(t *testing.T) {
	c := newSteady(t, "1000/s burst 1000000", 1)
	for range 50 {
		c.isMute = false
		c.checkAtRandom(2000, 1000)
		c.isMute = true
		for asks := c.asks; c.asks == asks; {
			c.checkAfter(time.Millisecond)
		}
	}
	c.isMute = false
	if lost := c.lost(c.r.Limit); lost > 1000 || c.leased == 0 {
		t.Errorf("%d tokens are lost, and %d checks were leased; want 1000 at most, and some", lost, c.leased)
	}
}

// A borrower that stands still beyond its own deadline gives its tokens back, if the holder still counts them as lent.
func TestLeaseExpiredIsReturned(t *testing.T) {
	c := newSteady(t, "1000/s burst 1000000", 1)
	for range 20 {
		c.checkAtRandom(1000, 1000)
		c.now = c.b.leases[0].tokens.Until()
	}
	c.checkAtRandom(1000, 1000)
	if lost := c.lost(c.r.Limit); lost != 0 {
		t.Errorf("%d tokens are lost", lost)
	}
}

// If a key gets another limit, its lease ends and the unused tokens come back. That also holds if the borrower goes on under the
// old limit or the new one, and if the old limit returns.
func TestLeaseOfChangedLimit(t *testing.T) {
	changes := map[string]func(l *bucket.Limit){
		"larger":       func(l *bucket.Limit) { l.Burst *= 2 },
		"smaller":      func(l *bucket.Limit) { l.Burst -= l.Burst / 4 },
		"another rate": func(l *bucket.Limit) { l.Per *= 2 },
		"a slow rate":  func(l *bucket.Limit) { l.Per *= 3600 },
		"a queue":      func(l *bucket.Limit) { l.Queue = 5 },
	}
	for name, change := range changes {
		for _, then := range []string{"nothing", "old", "new", "both"} {
			if lost := lostByChange(t, change, then); lost != 0 {
				t.Errorf("%s, then %s: %d tokens are lost", name, then, lost)
			}
		}
	}
}

// lostByChange returns how many tokens are missing that no check took, after the holder has decided on one check under a changed
// limit. The last argument names the limits under which the borrower goes on to ask.
func lostByChange(t *testing.T, change func(*bucket.Limit), then string) int64 {
	t.Helper()
	c := newSteady(t, "1000/s burst 64000", 1)
	for range 200 {
		c.checkAfter(3 * time.Millisecond)
	}
	old, r := c.r.Limit, c.r
	change(&r.Limit)
	c.takeFromBoth(r)
	for _, l := range map[string][]bucket.Limit{"old": {old}, "new": {r.Limit}, "both": {r.Limit, old, r.Limit}}[then] {
		c.r.Limit = l
		c.takeFromBoth(c.r) // a check that a lease allows would change only the limit of the ideal bucket
		for range 100 {
			c.checkAfter(3 * time.Millisecond)
		}
	}
	return c.lost(r.Limit)
}
