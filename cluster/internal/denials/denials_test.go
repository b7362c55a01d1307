package denials

import (
	"fmt"
	"sync"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

func TestCacheIsBounded(t *testing.T) {
	var d Cache
	for i := range 2 * denialSets * denialWays {
		key := fmt.Sprint(i)
		d.put(ring.Hash(key), key, &Denial{key: key}, nil, 0)
	}
	kept := 0
	for i := range uint64(denialSets) {
		for k := range denialWays {
			if d.setOf(i << 40).ways[k].Load() != nil {
				kept++
			}
		}
	}
	if most := denialSets * denialWays; kept > most || kept < most/2 {
		t.Errorf("%d denials are kept, want at most %d, and many", kept, most)
	}
}

func TestDenialsConcurrent(t *testing.T) {
	var d Cache
	var all sync.WaitGroup
	for i := range 4 {
		all.Go(func() {
			r := bucket.Request{Cost: 1}
			for k := range 2000 {
				r.Key = fmt.Sprint(k % 5)
				h, now := ring.Hash(r.Key), bucket.Instant(k)
				e := &Denial{key: r.Key, limit: r.Limit, cost: 1, until: now + bucket.Instant(i), renewed: make(chan struct{})}
				switch (k + i) % 3 {
				case 0:
					d.put(h, r.Key, e, nil, now)
				case 1:
					d.Invalidate(now, r.Key)
				default:
					if got := d.Find(h, &r); got != nil && got.key != r.Key {
						t.Errorf("found %q for %q", got.key, r.Key)
					}
				}
			}
		})
	}
	all.Wait()
}
