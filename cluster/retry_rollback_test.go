package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A hold is a numbered charge (take) that its sender may still roll back; it is open until that is
// ruled out. In an inquiry, a holder queries the sender for open holds.

// A holder may confirm a refund and crash before replicating it. The next holder's inquiry triggers
// one resend; until then the take is open.
func TestRefundIsRepeatedForInquiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondAllowed(req, to) })
		done := holds.Refund{Hold: 7, Check: protocol.Check{Partition: n.peers.View().Table.Partition(ring.Hash(r.Key)), Request: r}}
		n.refunds.Confirm(n.self.now(), done)
		if n.refunds.MayRefund(r.Key, 7) {
			t.Error("a refund that the holder has confirmed counts as open")
		}
		n.driver.Step(func(c *core.Core, _ bucket.Instant) { c.RecordRedirect(done.Check.Partition, "c", 9) })
		if !n.refunds.MayRefund(r.Key, 7) || n.refunds.MayRefund(r.Key, 6) {
			t.Error("with another holder, want the hold 7 open, and no earlier one")
		}
		sendRefunds(t, n)
		if s.requestCount() != 1 || n.refunds.MayRefund(r.Key, 7) {
			t.Errorf("%d refunds were sent again, want 1, and no open hold afterwards", s.requestCount())
		}
	})
}

// sendRefunds sends one batch of queued refunds. It needs a bubble.
func sendRefunds(t *testing.T, n *Node) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	n.refunds.Run(ctx)
}
