package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// A Renewal requests leased tokens and returns unused ones (Returned). The holder's Loan gives the
// total leased (Leased) and the tokens left in the bucket (Level).

// A fakeHolder grants every request in full.
type fakeHolder struct {
	now      bucket.Instant
	renewals []Renewal
	err      error
}

func (h *fakeHolder) Now() bucket.Instant       { return h.now }
func (h *fakeHolder) Holds(ring.Partition) bool { return false }
func (h *fakeHolder) NextSerial() uint64        { return uint64(len(h.renewals)) + 1 }

func (h *fakeHolder) Lend(_ context.Context, r Renewal) (Loan, error) {
	h.renewals = append(h.renewals, r)
	return Loan{Holder: "b", Level: 1000, Leased: r.Request.Cost, Lease: r.Lease}, h.err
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

// check runs one check and its queued renewals.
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

func renewAll(b *Borrower) {
	for len(b.renewals) > 0 {
		r := <-b.renewals
		b.renew(context.Background(), r.lease, r.end)
		r.lease.busy.Store(false)
	}
}

func TestLeaseStartsWhenHotAndExpires(t *testing.T) {
	c := newCaller(t)
	for i := range hotChecks {
		if c.check() || len(c.h.renewals) != i/(hotChecks-1) {
			t.Fatalf("check %d: the holder was asked %d times for a lease", i+1, len(c.h.renewals))
		}
	}
	if got := c.h.renewals[0].Lease; got != core.LeaseFor {
		t.Errorf("the node requested a lease of %v, want %v", got, core.LeaseFor)
	}
	if !c.check() {
		t.Error("the lease does not allow a check")
	}
	c.h.now += bucket.Instant(core.LeaseFor)
	if c.check() {
		t.Errorf("the lease allows a check after %v", core.LeaseFor)
	}
}

func TestUnusedLeaseIsReturned(t *testing.T) {
	c := newCaller(t)
	for range hotChecks {
		c.check()
	}
	lent := c.h.renewals[0].Request.Cost
	for c.h.now += bucket.Instant(core.LeaseFor / 2); len(c.h.renewals) == 1 ||
		c.b.Count() > 0; c.h.now += bucket.Instant(core.LeaseFor / 4) {
		if len(c.h.renewals) > 3 {
			t.Fatalf("the node keeps renewing an unused lease: %+v", c.h.renewals)
		}
		c.b.RenewDue()
		renewAll(c.b)
	}
	if last := c.h.renewals[len(c.h.renewals)-1]; last.Request.Cost != 0 || last.Returned != lent {
		t.Errorf("the last renewal is %+v, want %d tokens back", last, lent)
	}
}

// The tokens move here with the bucket.
func TestLeaseDroppedOnBecomingHolder(t *testing.T) {
	c := newCaller(t)
	c.h.err = ErrHeldHere
	for range hotChecks {
		c.check()
	}
	if c.b.Count() != 0 {
		t.Errorf("there are %d leases, want none", c.b.Count())
	}
}

func TestReturnAllWaitsForRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaller(t)
		for range hotChecks {
			c.check()
		}
		l := c.b.leases[0]
		l.busy.Store(true)
		time.AfterFunc(100*time.Millisecond, func() { l.busy.Store(false) })
		c.b.ReturnAll(t.Context())
		if last := c.h.renewals[len(c.h.renewals)-1]; last.Returned == 0 || c.b.Count() != 0 {
			t.Errorf("the last renewal is %+v, and %d leases are there; want the tokens back", last, c.b.Count())
		}
	})
}

// Only the holder can tell whether an ID was charged before.
func TestRequestWithIDBypassesLease(t *testing.T) {
	c := newCaller(t)
	for range hotChecks {
		c.check()
	}
	if !c.check() {
		t.Fatal("the lease does not allow a check")
	}
	c.r.ID = "id"
	if c.check() {
		t.Error("the lease allows a request with an ID")
	}
}
