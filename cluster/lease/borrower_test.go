package lease

import (
	"context"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A fakeHolder lends all tokens that a node asks for.
type fakeHolder struct {
	now   bucket.Instant
	asked []Renewal
	err   error
}

func (h *fakeHolder) Now() bucket.Instant       { return h.now }
func (h *fakeHolder) Holds(ring.Partition) bool { return false }
func (h *fakeHolder) NextSerial() uint64        { return uint64(len(h.asked)) + 1 }

func (h *fakeHolder) Lend(_ context.Context, r Renewal) (Loan, error) {
	h.asked = append(h.asked, r)
	return Loan{Holder: "b", Level: 1000, Held: r.Request.Cost, Lease: r.Lease}, h.err
}

// A caller checks one key at a node that borrows from h.
type caller struct {
	h *fakeHolder
	b *Borrower
	r bucket.Request
}

func newCaller(t *testing.T) *caller {
	t.Helper()
	l, err := bucket.ParseLimit("10000/s burst 5000")
	if err != nil {
		t.Fatal(err)
	}
	h := &fakeHolder{now: bucket.Instant(time.Second)}
	return &caller{h, New(h, 0, nil), bucket.Request{Key: "k", Limit: l, Cost: 1}}
}

// check makes a check, and then carries out the renewals that the check has queued. It reports whether a lease allowed it.
func (c *caller) check() (isLeased bool) {
	const hash = 7 << 40
	var d bucket.Decision
	if l := c.b.Find(hash, "k"); l != nil {
		isLeased = c.b.Spend(c.h.now, l, &c.r, &d)
	}
	if !isLeased {
		c.b.Record(c.h.now, hash, 0, &c.r, &bucket.Decision{Allowed: true, Remaining: 1000})
	}
	renewAll(c.b)
	return isLeased
}

// renewAll carries out the renewals that b has queued.
func renewAll(b *Borrower) {
	for len(b.renewals) > 0 {
		r := <-b.renewals
		b.renew(context.Background(), r.lease, r.end)
		r.lease.busy.Store(false)
	}
}

// A key gets a lease with its eighth check in 100 ms, and the lease may be spent for core.LeaseFor.
func TestLeaseLasts(t *testing.T) {
	c := newCaller(t)
	for i := range hotChecks {
		if c.check() || len(c.h.asked) != i/(hotChecks-1) {
			t.Fatalf("check %d: the holder was asked %d times for a lease", i+1, len(c.h.asked))
		}
	}
	if got := c.h.asked[0].Lease; got != core.LeaseFor {
		t.Errorf("the node asked for a lease of %v, want %v", got, core.LeaseFor)
	}
	if !c.check() {
		t.Error("the lease does not allow a check")
	}
	c.h.now += bucket.Instant(core.LeaseFor)
	if c.check() {
		t.Errorf("the lease allows a check after %v", core.LeaseFor)
	}
}

// A lease that nobody uses is given back before it ends, with all of its tokens.
func TestLeaseReturned(t *testing.T) {
	c := newCaller(t)
	for range hotChecks {
		c.check()
	}
	lent := c.h.asked[0].Request.Cost
	for c.h.now += bucket.Instant(core.LeaseFor / 2); len(c.h.asked) == 1 || c.b.Count() > 0; c.h.now += bucket.Instant(core.LeaseFor / 4) {
		if len(c.h.asked) > 3 {
			t.Fatalf("the node goes on to ask for a lease that nobody uses: %+v", c.h.asked)
		}
		c.b.RenewDue()
		renewAll(c.b)
	}
	if last := c.h.asked[len(c.h.asked)-1]; last.Request.Cost != 0 || last.Back != lent {
		t.Errorf("the last renewal is %+v, want %d tokens back", last, lent)
	}
}

// If this node becomes the holder of a leased key, it drops the lease, because the tokens have moved here with the bucket.
func TestLeaseOfOwnKey(t *testing.T) {
	c := newCaller(t)
	c.h.err = ErrHeldHere
	for range hotChecks {
		c.check()
	}
	if c.b.Count() != 0 {
		t.Errorf("there are %d leases, want none", c.b.Count())
	}
}

// ReturnAll also gives back a lease whose renewal is under way.
func TestReturnAllWaits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCaller(t)
		for range hotChecks {
			c.check()
		}
		l := c.b.leases[0]
		l.busy.Store(true)
		time.AfterFunc(100*time.Millisecond, func() { l.busy.Store(false) })
		c.b.ReturnAll(t.Context())
		if last := c.h.asked[len(c.h.asked)-1]; last.Back == 0 || c.b.Count() != 0 {
			t.Errorf("the last renewal is %+v, and %d leases are there; want the tokens back", last, c.b.Count())
		}
	})
}
