package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// tombstones records request IDs that refunds removed from replicas. If a delayed message restored
// such an ID, a retry would be treated as already charged.
type tombstones struct {
	at    map[tombstoneKey]tombstone
	queue []tombstoneKey // oldest first
}

type tombstoneKey struct {
	part    int
	key, id string
}

type tombstone struct {
	last version // of the removing message
	at   bucket.Instant
}

const (
	// tombstoneTTL exceeds the maximum message delay.
	tombstoneTTL = 10 * time.Second

	maxTombstones = 1 << 16
)

func (g *tombstones) add(now bucket.Instant, id tombstoneKey, from version) {
	if g.at == nil {
		g.at = make(map[tombstoneKey]tombstone)
	}
	if _, known := g.at[id]; !known {
		g.queue = append(g.queue, id)
	}
	g.at[id] = tombstone{from, now}
	for len(g.queue) > 0 {
		first, known := g.at[g.queue[0]]
		if known && len(g.queue) <= maxTombstones && now.Sub(first.at) <= tombstoneTTL {
			break
		}
		delete(g.at, g.queue[0])
		g.queue = g.queue[1:]
	}
}
