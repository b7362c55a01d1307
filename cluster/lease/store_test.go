package lease

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// A Renewal reports the unspent tokens that the borrower keeps (Kept) and returns (Returned). The
// holder's Loan gives the total leased (Leased) and the tokens left in the bucket (Level).

// A storeHolder lends from a real store, with instant replication.
type storeHolder struct {
	store         *store.Store
	now           bucket.Instant
	serial        uint64
	requests      int // renewals and checks that reached the holder
	dropResponses bool
}

func (h *storeHolder) Now() bucket.Instant       { return h.now }
func (h *storeHolder) Holds(ring.Partition) bool { return false }
func (h *storeHolder) NextSerial() uint64        { h.serial++; return h.serial }

func (h *storeHolder) Lend(_ context.Context, r Renewal) (Loan, error) {
	h.requests++
	ln := store.Lending{Borrower: "a", Serial: r.Serial, Kept: r.Kept, Returned: r.Returned, For: core.LeaseFor}
	d, err := h.store.Lend(h.now, 0, &r.Request, &ln)
	h.store.Lent(0, r.Request.Key, &ln)
	if h.dropResponses {
		return Loan{}, errors.New("no response")
	}
	return Loan{Holder: "b", Level: d.Remaining, Leased: ln.Leased, SetAside: ln.SetAside, Lease: ln.For}, err
}

// A storeFixture checks one key through a Borrower.
type storeFixture struct {
	*storeHolder
	t              *testing.T
	b              *Borrower
	r              bucket.Request
	checks, leased int
	ideal          *store.Store // reference store: same checks, no leases
}

// newStoreFixture half drains the bucket, so that refill cannot hide lost tokens.
func newStoreFixture(t *testing.T, limit string, cost int64) *storeFixture {
	t.Helper()
	l, err := bucket.ParseLimit(limit)
	buckets, storeErr := store.New(store.Config{Partitions: 1})
	ideal, idealErr := store.New(store.Config{Partitions: 1})
	if err := errors.Join(err, storeErr, idealErr); err != nil {
		t.Fatal(err)
	}
	h := &storeHolder{store: buckets, now: bucket.Instant(time.Minute)}
	c := &storeFixture{storeHolder: h, t: t, b: New(h, 0, nil), r: bucket.Request{Key: "k", Limit: l, Cost: cost}, ideal: ideal}
	c.takeFromBoth(bucket.Request{Key: "k", Limit: l, Cost: l.Burst / 2})
	return c
}

func (c *storeFixture) take(s *store.Store, r bucket.Request) bucket.Decision {
	c.t.Helper()
	d, err := s.Take(c.now, 0, &r)
	if err != nil || !d.Allowed {
		c.t.Fatalf("Take = %+v, %v", d, err)
	}
	return d
}

// takeFromBoth charges r to both stores and returns the holder's deficit.
func (c *storeFixture) takeFromBoth(r bucket.Request) (lost int64) {
	c.t.Helper()
	return c.take(c.ideal, r).Remaining - c.take(c.store, r).Remaining
}

// lost returns the holder's deficit after the lease expires.
func (c *storeFixture) lost(l bucket.Limit) int64 {
	c.t.Helper()
	c.advance(2 * time.Second)
	return c.takeFromBoth(bucket.Request{Key: "k", Limit: l})
}

func (c *storeFixture) checkAfter(d time.Duration) {
	c.t.Helper()
	c.advance(d)
	c.checks++
	var decision bucket.Decision
	hash := ring.Hash(c.r.Key)
	if l := c.b.Find(hash, c.r.Key); l != nil && c.b.Spend(c.now, l, &c.r, &decision) {
		c.leased++
	} else {
		c.requests++
		decision = c.take(c.store, c.r)
		c.b.Record(c.now, hash, 0, &c.r, &decision)
	}
	c.take(c.ideal, c.r)
	renewAll(c.b)
}

// advance moves the clock, renewing leases on the way.
func (c *storeFixture) advance(d time.Duration) {
	const tick = 100 * time.Millisecond
	end := c.now + bucket.Instant(d)
	for next := c.now + bucket.Instant(tick-time.Duration(c.now)%tick); next <= end && c.b.Count() > 0; next += bucket.Instant(tick) {
		c.now = next
		c.b.RenewDue()
		renewAll(c.b)
	}
	c.now = end
}

// checkAtRandom makes n checks with Poisson arrivals at rate per second.
func (c *storeFixture) checkAtRandom(n int, rate float64) {
	c.t.Helper()
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		c.checkAfter(time.Duration(random.ExpFloat64() / rate * float64(time.Second)))
	}
}

func TestLeaseRequiresHotKeyAndFastLimit(t *testing.T) {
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
		c := newStoreFixture(t, tt.limit, tt.cost)
		c.checkAtRandom(3000, tt.rate)
		if tt.isLent && c.requests > c.checks/10 || !tt.isLent && (c.leased > 0 || c.requests != c.checks) {
			t.Errorf("%+v: %d of %d checks are leased, with %d requests", tt, c.leased, c.checks, c.requests)
		}
		if lost := c.lost(c.r.Limit); lost != 0 {
			t.Errorf("%+v: %d tokens are lost", tt, lost)
		}
	}
}

// Lost responses cost at most one second of refill in total.
func TestLeaseWithLostResponses(t *testing.T) {
	c := newStoreFixture(t, "1000/s burst 1000000", 1)
	for range 50 {
		c.dropResponses = false
		c.checkAtRandom(2000, 1000)
		c.dropResponses = true
		for asks := c.requests; c.requests == asks; {
			c.checkAfter(time.Millisecond)
		}
	}
	c.dropResponses = false
	if lost := c.lost(c.r.Limit); lost > 1000 || c.leased == 0 {
		t.Errorf("%d tokens are lost, and %d checks were leased; want 1000 at most, and some", lost, c.leased)
	}
}

// A borrower that stalls past its deadline refunds tokens that the holder still counts as leased.
func TestLeaseExpiredIsReturned(t *testing.T) {
	c := newStoreFixture(t, "1000/s burst 1000000", 1)
	for range 20 {
		c.checkAtRandom(1000, 1000)
		c.now = c.b.leases[0].tokens.Until()
	}
	c.checkAtRandom(1000, 1000)
	if lost := c.lost(c.r.Limit); lost != 0 {
		t.Errorf("%d tokens are lost", lost)
	}
}

func TestLeaseRefundedOnLimitChange(t *testing.T) {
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

// lostByChange returns the deficit after a limit change. then selects the limits of later checks.
func lostByChange(t *testing.T, change func(*bucket.Limit), then string) int64 {
	t.Helper()
	c := newStoreFixture(t, "1000/s burst 64000", 1)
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
