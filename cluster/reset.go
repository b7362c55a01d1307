package cluster

import (
	"context"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Reset refills key's bucket, and lifts its ban or block. It waits for the replica and the journals
// as a bucket.Sync request does, whatever the durability of the key's limit.
//
// When it returns, all nodes have dropped their cached denials, except that a node that did not
// respond within Config.PeerWait may keep one for up to a second.
//
// A reset that has failed, or whose ctx has ended, may still take effect, but not after a later reset
// or block of key. Concurrent resets may take effect only once.
//
// If the holder or its heir cannot be reached within Config.HolderWait, or cannot write its journal,
// the error wraps protocol.ErrPeerLost or another Transport error. The key may then be reset or not, and the
// call can be repeated. Other errors wrap ErrNotReady, bucket.ErrKey, or ctx's error.
func (n *Node) Reset(ctx context.Context, key string) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return ErrNotReady
	}
	if err := bucket.CheckKey(key); err != nil {
		return err
	}
	// A bucket does not record its durability, so every reset is sync.
	w := keyWrite{
		op: protocol.OpReset, holder: &n.holder,
		Partition: v.Table.Partition(ring.Hash(key)), Request: bucket.Request{Key: key, Durability: bucket.Sync},
	}
	return w.deliver(ctx)
}

// resetError returns the result of an applied reset. Unlike a block, it is not repeated if replication
// fails, because a new holder would erase what the key has spent since.
func resetError(ctx context.Context, p ring.Partition, failure protocol.ReplicaFailure) error {
	switch {
	case failure == protocol.NoFailure:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case failure == protocol.JournalFailed:
		return fmt.Errorf("%w: the holder or heir of partition %d cannot write its journal, so a crash may undo the reset; repeat it",
			protocol.ErrPeerLost, p)
	}
	return fmt.Errorf("%w: the heir of partition %d has not confirmed the reset, so a crash may undo it; repeat it", protocol.ErrPeerLost, p)
}
