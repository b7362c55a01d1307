package store

import (
	"fmt"
	"testing"

	"github.com/noriahq/noria/bucket"
)

// Tags must spread evenly over a shard's hash index. A cluster node holds only some of a shard's
// partitions.
func TestFewProbesWithSomePartitions(t *testing.T) {
	const keys = 3000
	for _, parts := range [][]int{{0}, {15}, {7, 8}, {1, 2, 6, 9, 14}, {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}} {
		s := storeOf(t, Config{})
		for i := range keys {
			if _, err := s.Take(0, parts[i%len(parts)], &bucket.Request{Key: fmt.Sprint("key ", i), Limit: bucket.Limit{Burst: 5}, Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
		index, probes := s.table.shards[0].index, 0
		for at, e := range index {
			if e.tag != 0 {
				probes += 1 + (at-probeStart(e.tag, len(index))+len(index))%len(index)
			}
		}
		if probes < keys || probes > 2*keys {
			t.Errorf("%d probes find the %d keys of the partitions %v, want 1 to 2 for each", probes, keys, parts)
		}
	}
}
