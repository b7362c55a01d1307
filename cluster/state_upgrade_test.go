package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Spend is unknown if some of it may be missing. ColdStart then decides: bucket.Full admits the
// key, and bucket.Empty rejects it as Undecided, without a verdict on its limit.

// Spend in format 1 is unknown until all nodes are back, in spite of restarts and new nodes. Then
// it is exact, and includes what was admitted meanwhile.
func TestFormat1WithNodeMissing(t *testing.T) {
	testtier.Slow(t)
	for name, first := range map[string][]string{"2ec3bfc9-killed": {"a", "b", "empty"}, "2ec3bfc9-stopped": {"a", "b"}} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dirs := t.TempDir()
				must(t, os.CopyFS(dirs, os.DirFS(filepath.Join("internal", "snapshot", "testdata", "fleets", name))))
				time.Sleep(30 * time.Second)
				c := clustertest.StartWith(t, reopen(t, clustertest.Setup{Config: func(c *cluster.Config) {
					saving(t, dirs).Config(c)
					c.Ring.Partitions = 1024
				}}), first...)
				take := func(i int64, cold bucket.ColdStart) bucket.Decision {
					d, err := c.Node("a").Check(t.Context(), bucket.Request{
						Key: fmt.Sprint("quota 100/", i), Limit: bucket.MustParseLimit("quota 100"), Cost: 1,
						Durability: bucket.Sync, ColdStart: cold,
					})
					must(t, err)
					return d
				}
				wantUnknown := func(when string) {
					time.Sleep(5 * time.Second)
					for i := range int64(10) {
						if strict, lenient := take(i, bucket.Empty), take(i, bucket.Full); !strict.Undecided || !lenient.Allowed {
							t.Errorf("%s, key %d gets %+v and %+v", when, i, strict, lenient)
						}
					}
					if s := c.Node("a").Status(); s.UnknownPartitions == 0 || len(s.Warnings) == 0 {
						t.Errorf("%s, nothing is reported", when)
					}
				}
				wantUnknown("at first")
				killEveryNode(c)
				c.Add(first...)
				c.Add("new")
				wantUnknown("after a restart and a join")
				c.Add("c")
				time.Sleep(7 * time.Second)
				for i := range int64(10) {
					if d := take(i, bucket.Empty); !d.Allowed || d.Remaining != 87-i {
						t.Errorf("key %d gets %+v, expected %d tokens left", i, d, 87-i)
					}
				}
				if s := c.Node("a").Status(); len(s.Warnings) > 0 {
					t.Errorf("with all nodes back: %q", s.Warnings)
				}
			})
		})
	}
}
