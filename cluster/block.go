package cluster

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Block denies all requests for req.Key for the duration d, as a ban does. It uses the Key, Limit
// and Durability of req. A block never shortens an earlier one, and does not lengthen later bans.
// Reset lifts it. With the durability bucket.Sync, Block waits for the replica. A block that has
// failed, or whose ctx has ended, may still take effect, but not after a later reset.
//
// Once Block returns, no node admits the key from a lease. Borrowers outside the cluster, and nodes
// that did not respond within Config.PeerWait, may do so for half a second. While the holder is
// lost, bucket.Share acts as bucket.Deny at the nodes that this call has reached, for up to 10,000
// keys. bucket.Allow admits the key.
//
// If the holder or its heir cannot be reached within Config.HolderWait, the error wraps protocol.ErrPeerLost
// or another error of the Transport. The key may then be blocked or not, and the call can be
// repeated. Other errors wrap ErrNotReady, bucket.ErrFull, an error of bucket.Request.CheckBlock,
// or ctx's error.
func (n *Node) Block(ctx context.Context, req bucket.Request, d time.Duration) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	req = bucket.Request{Key: req.Key, Limit: req.Limit, Durability: req.Durability, ColdStart: req.ColdStart}
	if err := req.CheckBlock(d); err != nil {
		return err
	}
	bucket.ApplyDefaults(&req)
	b := keyWrite{op: protocol.OpBlock, holder: &n.holder, Partition: v.Table.Partition(ring.Hash(req.Key)), Request: req, BlockFor: d}
	if err := b.deliver(ctx); err != nil {
		return err
	}
	n.holder.awaitInvalidation(ctx, n.holder.broadcastInvalidation(b.Partition, req.Key, d))
	return nil
}
