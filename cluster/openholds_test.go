package cluster

import (
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A holder may confirm the refund of a sync take, and be lost before its heir has that refund. An inquiry of the next holder makes
// the node send the refund again, once, and the take counts as open until then.
func TestRefundIsRepeatedForInquiry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, func(to ring.Member, a *Ask) error { return decided(a, to) })
		done := refund{hold: 7, check: Check{Partition: n.peers.View().Table.Partition(ring.Hash(r.Key)), Request: r}}
		done.holder, done.term = n.driver.Route(done.check.Partition)
		n.refunds.confirm(n.self.now(), done)
		if n.holder.mayRefund(r.Key, 7) {
			t.Error("a refund that the holder has confirmed counts as open")
		}
		n.driver.Step(func(c *core.Core, _ bucket.Instant) { c.Learn(done.check.Partition, "c", 9) })
		if !n.holder.mayRefund(r.Key, 7) || n.holder.mayRefund(r.Key, 6) {
			t.Error("with another holder, want the hold 7 open, and no earlier one")
		}
		batch := n.refunds.nextBatch(n.self.now())
		n.refunds.requeue(n.refunds.sendBatch(t.Context(), batch))
		if len(batch) != 1 || n.holder.mayRefund(r.Key, 7) {
			t.Errorf("%d refunds were sent again, want 1, and no open hold afterwards", len(batch))
		}
	})
}
