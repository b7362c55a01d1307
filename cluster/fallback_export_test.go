package cluster

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// MayTakeAfterStall reports whether n would decide r if it stalled now for d.
func (n *Node) MayTakeAfterStall(r *bucket.Request, d time.Duration) bool {
	return n.fallback.mayTake(n.self.now()+bucket.Instant(d), n.peers.View().Table.Partition(ring.Hash(r.Key)), &r.Limit)
}
