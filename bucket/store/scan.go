package store

import (
	"context"
	"runtime"

	"github.com/noriahq/noria/bucket"
)

// A Scan lists the keys of a Store in batches, so that its caller need not keep them all. It locks one
// shard at a time, and changes nothing.
type Scan struct {
	Store   *Store
	Pattern Pattern

	// Skip has a bit for each partition that the caller has listed, like the result of Store.Find. A batch
	// may still have some of these.
	Skip []byte

	// MaxKeys ends a batch after the shard in which it has reached that many keys. 0 means no limit.
	MaxKeys int
}

// Keys calls visit for each key of the next batch, in no particular order and under no lock. It returns
// the partitions of the batch as Store.Find does, and reports whether held ones are left.
func (c Scan) Keys(ctx context.Context, now bucket.Instant, visit func(Match)) (searched []byte, hasMore bool) {
	one := selection{Pattern: c.Pattern, floor: -1}
	f := finder{s: c.Store, now: now, byFirstPart: map[string][]*selection{firstPart(one.Prefix): {&one}}}
	return c.eachShard(ctx, func(i int, searched []byte) int {
		f.searched, one.found.Keys = searched, one.found.Keys[:0]
		f.searchShard(i)
		for _, m := range one.found.Keys {
			visit(m)
		}
		return len(one.found.Keys)
	})
}

// Previous is Keys for the previous period of calendar budgets: see Closing.
func (c Scan) Previous(ctx context.Context, now bucket.Instant, visit func(Closing)) (searched []byte, hasMore bool) {
	return c.eachShard(ctx, func(i int, searched []byte) (count int) {
		for _, one := range c.Store.closer.scanShard(now, i, c.Pattern.Prefix, searched) {
			if c.Pattern.Matches(one.Key) {
				visit(one)
				count++
			}
		}
		return count
	})
}

// eachShard calls search, which sets the shard's bits and returns its key count.
func (c Scan) eachShard(ctx context.Context, search func(i int, searched []byte) int) (searched []byte, hasMore bool) {
	searched, count := make([]byte, (c.Store.table.parts+7)/8), 0
	for i := 0; i < len(c.Store.table.shards) && ctx.Err() == nil; i++ {
		if !c.hasUnlisted(i) {
			continue
		}
		if c.MaxKeys > 0 && count >= c.MaxKeys {
			return searched, true
		}
		count += search(i, searched)
		runtime.Gosched() // yield to checks
	}
	return searched, false
}

func (c Scan) hasUnlisted(i int) bool {
	t := &c.Store.table
	for p := i << t.width; p < min((i+1)<<t.width, t.parts); p++ {
		if isListed := p/8 < len(c.Skip) && c.Skip[p/8]&(1<<(p%8)) != 0; !isListed && c.Store.Held(p) {
			return true
		}
	}
	return false
}
