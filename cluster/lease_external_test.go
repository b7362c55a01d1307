package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/lease"
)

// A renewal reports the leased tokens that the borrower keeps (Kept) and returns (Returned). The
// response has the tokens it may spend (Leased), and those set aside for its next renewal (SetAside).

const externalBorrower = "a borrower without a node"

// Leases are recorded by borrower name, so renewals may go to any node.
func TestLendToExternalBorrower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		time.Sleep(100 * time.Millisecond) // tokens stay set aside until a quorum knows the heir
		r := lease.Renewal{Request: bucket.Request{Key: c.KeyAt("b", "hot"), Limit: limit(t, "1000/s burst 100000"), Cost: 100}}
		if _, err := c.Node("b").Check(t.Context(), bucket.Request{Key: r.Request.Key, Limit: r.Request.Limit, Cost: 99_000}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for i, step := range []struct {
			node, borrower   string
			rest, back, cost int64
			held, next, left int64 // left is without refill
		}{
			{"a", externalBorrower, 0, 0, 100, 0, 150, 850},
			{"b", externalBorrower, 0, 0, 100, 150, 0, 850}, // what was set aside
			{"c", externalBorrower, 150, 0, 100, 150, 0, 850},
			{"a", externalBorrower + "!", 0, 0, 100, 0, 150, 700},
			{"a", externalBorrower, 0, 140, 0, 0, 0, 840}, // 10 are spent
			{"b", externalBorrower + "!", 0, 0, 0, 0, 0, 990},
		} {
			r.Serial, r.Kept, r.Returned, r.Request.Cost = uint64(i+1), step.rest, step.back, step.cost
			got, err := c.Node(step.node).Lend(context.Background(), step.borrower, r)
			step.left += time.Since(began).Milliseconds()
			if err != nil || got.Leased != step.held || got.SetAside != step.next || got.Level != step.left || got.Holder != "b" {
				t.Errorf("step %d: %+v, %v, want %d held, %d set aside and %d left at b", i+1, got, err, step.held, step.next, step.left)
			}
			time.Sleep(50 * time.Millisecond)
		}
		if _, err := c.Node("a").Lend(context.Background(), externalBorrower, r); err != nil {
			t.Errorf("a lease that is over: %v", err)
		}
	})
}

func TestLendRejectsInvalidRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a")
		for name, bad := range map[string]struct {
			borrower string
			change   func(r *lease.Renewal)
			want     error
		}{
			"a short name":     {"a", func(*lease.Renewal) {}, bucket.ErrID},
			"a long name":      {strings.Repeat("x", 65), func(*lease.Renewal) {}, bucket.ErrID},
			"a name in bytes":  {strings.Repeat("\xff", 20), func(*lease.Renewal) {}, bucket.ErrID},
			"less than none":   {externalBorrower, func(r *lease.Renewal) { r.Kept = -1 }, bucket.ErrCost},
			"less than back":   {externalBorrower, func(r *lease.Renewal) { r.Returned = -1 }, bucket.ErrCost},
			"no time":          {externalBorrower, func(r *lease.Renewal) { r.Lease = -1 }, bucket.ErrCost},
			"a request's id":   {externalBorrower, func(r *lease.Renewal) { r.Request.ID = "x" }, bucket.ErrID},
			"a replica":        {externalBorrower, func(r *lease.Renewal) { r.Request.Durability = bucket.Sync }, bucket.ErrID},
			"no key":           {externalBorrower, func(r *lease.Renewal) { r.Request.Key = "" }, bucket.ErrKey},
			"more than a full": {externalBorrower, func(r *lease.Renewal) { r.Request.Cost = 1001 }, bucket.ErrCost},
		} {
			r := lease.Renewal{Serial: 1, Request: bucket.Request{Key: "k", Limit: limit(t, "1/h burst 1000"), Cost: 100}}
			bad.change(&r)
			if _, err := c.Node("a").Lend(context.Background(), bad.borrower, r); !errors.Is(err, bad.want) {
				t.Errorf("%s: %v, want %v", name, err, bad.want)
			}
		}
	})
}
