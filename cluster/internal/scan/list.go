package scan

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A Key converts to cluster.ListedKey, which documents the fields.
type Key struct {
	Key       string
	Partition int
	Limit     bucket.Limit
	Level     store.Level
	Ends      time.Time
}

// ListCurrent passes each matching key's current level to add. searched is a bitmap of the
// partitions covered, without those that moved during the scan.
func ListCurrent(
	ctx context.Context, now bucket.Instant, batch store.Scan, table *ring.Table, add func(Key),
) (searched []byte, hasMore bool) {
	began := time.Now()
	var moved []int
	searched, hasMore = batch.Keys(ctx, now, func(m store.Match) {
		p, wall := int(table.Partition(ring.Hash(m.Key))), time.Now()
		level, err := batch.Store.Level(now+bucket.Instant(wall.Sub(began)), p, m.Key, m.Limit)
		if err != nil {
			moved = append(moved, p)
			return
		}
		add(Key{Key: m.Key, Partition: p, Limit: m.Limit, Level: level, Ends: wall.Add(level.Full).Round(time.Second)})
	})
	for _, p := range moved {
		searched[p/8] &^= 1 << (p % 8)
	}
	return searched, hasMore
}

// ListPrevious is ListCurrent for the last closed period.
func ListPrevious(ctx context.Context, now bucket.Instant, batch store.Scan, add func(Key)) (searched []byte, hasMore bool) {
	return batch.Previous(ctx, now, func(c store.Closing) {
		left := max(c.Limit.Burst-c.Spent-c.Reserved, 0)
		level := store.Level{Spent: c.Spent, Reserved: c.Reserved, Left: left, Unknown: c.Unknown}
		add(Key{Key: c.Key, Partition: c.Partition, Limit: c.Limit, Level: level, Ends: c.End})
	})
}
