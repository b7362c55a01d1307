package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// goneIDs has request IDs that were removed from replicas here, because the charges were given back. A message that was sent
// earlier may arrive later, and must not add such an ID again. Otherwise a repeated request with that ID would be answered as if
// it had been charged.
type goneIDs struct {
	at    map[goneID]goneAt
	queue []goneID // oldest first
}

type goneID struct {
	part    int
	key, id string
}

type goneAt struct {
	last version // the version of the message that removed the ID
	at   bucket.Instant
}

const (
	// keepGoneFor is longer than a message can take to arrive.
	keepGoneFor = 10 * time.Second

	// maxGone limits the number of IDs. If there are more, the oldest are forgotten.
	maxGone = 1 << 16
)

// add records that a message removed id at now.
func (g *goneIDs) add(now bucket.Instant, id goneID, from version) {
	if g.at == nil {
		g.at = make(map[goneID]goneAt)
	}
	if _, known := g.at[id]; !known {
		g.queue = append(g.queue, id)
	}
	g.at[id] = goneAt{from, now}
	for len(g.queue) > 0 {
		first, known := g.at[g.queue[0]]
		if known && len(g.queue) <= maxGone && now.Sub(first.at) <= keepGoneFor {
			break
		}
		delete(g.at, g.queue[0])
		g.queue = g.queue[1:]
	}
}
