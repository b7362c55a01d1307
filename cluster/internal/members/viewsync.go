package members

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// maxSyncPause is the most ticks between push-pulls. It equals gossip's own interval.
const maxSyncPause = 15

// A ViewSync repairs views that stay different. Gossip's broadcasts can miss a node, above all
// while it joins or after a network partition. No failover happens until the views agree, and
// gossip's periodic push-pull is too rare to wait for.
type ViewSync struct {
	Gossip   Gossip
	NextTick func() <-chan struct{} // as in DetectorConfig

	// Divergent returns a hash of this node's view, and the holders that last reported another one.
	Divergent func() (view uint64, holders []ring.Member)
}

// Run exchanges the full gossip state with a holder whose view has differed for a whole tick, until
// ctx ends. It backs off while that does not help.
func (s ViewSync) Run(ctx context.Context) error {
	var lastView uint64
	var before []ring.Member
	for pause, ticksLeft := 1, 1; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.NextTick():
		}
		view, holders := s.Divergent()
		lasting := slices.DeleteFunc(before, func(id ring.Member) bool { return !slices.Contains(holders, id) })
		before = holders
		if view != lastView || len(lasting) == 0 {
			lastView, pause, ticksLeft = view, 1, 1
			continue
		}
		ticksLeft--
		if ticksLeft == 0 {
			s.syncWith(ctx, lasting[rand.IntN(len(lasting))])
			ticksLeft, pause = pause, min(2*pause, maxSyncPause)
		}
	}
}

func (s ViewSync) syncWith(ctx context.Context, id ring.Member) {
	members := s.Gossip.Members()
	if i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == id }); i >= 0 {
		ctx, cancel := context.WithTimeout(ctx, HandshakeWait)
		defer cancel()
		_ = s.Gossip.Meet(ctx, members[i].Gossip) // repeated while the views differ
	}
}
