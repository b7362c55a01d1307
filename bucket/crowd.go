package bucket

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/limit"
)

// crowds are buckets that several keys share. A new key gets no bucket of its own if its limit has
// StoreConfig.LimitKeys keys already.
//
// Shared buckets belong to no partition. Each node has shared buckets of its own, and loses them when it exits.
type crowds struct {
	mu      sync.Mutex
	buckets map[family]*limit.Bucket // at most maxCrowds; each holds a reference to its plan; guarded by mu

	shared atomic.Uint64 // counts decisions by these buckets
}

// maxCrowds is the maximum number of shared buckets. More are needed only if callers make up names of limits.
const maxCrowds = 1 << 13

// isCrowded reports whether the key of item i, which has no bucket, must share one. It counts the earlier items of the
// group that will get a bucket, but not the keys of concurrent calls.
func (g *group) isCrowded(i int) bool {
	most := g.s.capacity.limitKeys
	if most == 0 || g.checked == 0 {
		return false
	}
	item := &g.items[i]
	if g.s.plans.at(item.plan).HasSlots() || IsBookkeeping(item.Request.Key) {
		return false
	}
	its := g.family(i)
	keys := g.s.capacity.keysOf(its)
	if keys+int64(len(g.work)) < most {
		return false
	}
	for w := range g.work {
		if o := &g.work[w]; o.record == nil && !o.shared && g.family(o.item) == its {
			keys++
		}
	}
	return keys >= most
}

// family returns the family of item i's key.
func (g *group) family(i int) family {
	return g.s.capacity.familyOf(g.items[i].plan, g.items[i].Request.Key)
}

// shareBucket returns the index in g.work of the bucket that item i shares with other keys. It adds the entry if there
// is none.
func (g *group) shareBucket(i int) (int, error) {
	item := &g.items[i]
	if item.Request.Reserve > 0 {
		return 0, fmt.Errorf("%w: limit %q has %d keys; additional keys share a bucket and cannot reserve", ErrFull, item.Request.Limit, g.s.capacity.limitKeys)
	}
	its := g.family(i)
	for w := range g.work {
		if g.work[w].shared && g.family(g.work[w].item) == its {
			return w, nil
		}
	}
	g.lockCrowds()
	w := work{item: i, shared: true}
	if b := g.s.crowds.buckets[its]; b != nil {
		w.before = *b
	} else if len(g.s.crowds.buckets) >= maxCrowds {
		return 0, fmt.Errorf("%w: %d limits have more than %d keys", ErrFull, maxCrowds, g.s.capacity.limitKeys)
	}
	w.bucket = w.before
	g.work = append(g.work, w)
	return len(g.work) - 1, nil
}

// lockCrowds locks the shared buckets until unlockShards. It must be called after all shards are locked.
func (g *group) lockCrowds() {
	if !g.sharing {
		g.s.crowds.mu.Lock()
		g.sharing = true
	}
}

// writeShared stores the shared bucket of w, if an item asked for tokens.
func (g *group) writeShared(w *work) {
	cs, its := &g.s.crowds, g.family(w.item)
	cs.shared.Add(1)
	b := cs.buckets[its]
	if b == nil {
		if w.bucket == (limit.Bucket{}) {
			return
		}
		if cs.buckets == nil {
			cs.buckets = map[family]*limit.Bucket{}
		}
		b = new(limit.Bucket)
		cs.buckets[its] = b
		g.s.plans.retain(its.plan)
	}
	*b = w.bucket
}

// sweep drops shared buckets that are full.
func (cs *crowds) sweep(now Instant, ps *plans) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for its, b := range cs.buckets {
		if b.Full(now, ps.at(its.plan)) {
			delete(cs.buckets, its)
			ps.release(its.plan)
		}
	}
}
