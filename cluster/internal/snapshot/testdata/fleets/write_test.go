package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// TestWriteState writes the files for TestStateOfEarlierBuilds. Copy this file to the cluster directory of a release, and run:
//
//	STATE_PREFIX=/absolute/path/to/fleets/COMMIT go test ./cluster -run TestWriteState
func TestWriteState(t *testing.T) { writeState(t, "", false) }

// TestWriteStateWithHistory adds a sliding window and a block, which need format 5.
func TestWriteStateWithHistory(t *testing.T) { writeState(t, "-history", true) }

func writeState(t *testing.T, variant string, hasHistory bool) {
	inBubble(t, func(t *testing.T) {
		dirs := t.TempDir()
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			saving(t, dirs).Config(c)
			c.Ring.Partitions = 32 // keeps the files small: even an empty partition has records
			c.MembersFile = filepath.Join(dirs, c.Name, "members")
		}}, "a", "b", "c")
		take := func(r bucket.Request, limit string) {
			r.Limit, r.Durability = bucket.MustParseLimit(limit), bucket.Sync
			if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded {
				t.Fatalf("%s gets %+v (%v)", r.Key, d, err)
			}
		}
		// Round 0 is in the snapshot, and round 1 only in the journal. Even keys are charged in round 0, odd keys in both.
		for round := range int64(2) {
			for _, limit := range []string{"quota 100", "quota 100 per month", "1/h burst 100"} {
				for i := range int64(10) {
					if cost := []int64{10 + i - i%2*5, i % 2 * 5}[round]; cost > 0 {
						take(bucket.Request{Key: fmt.Sprint(limit, "/", i), Cost: cost}, limit)
					}
				}
			}
			for i := round; i < 6; i += 2 {
				take(bucket.Request{Key: fmt.Sprint("reserved/", i), Cost: 40, ID: "call", Reserve: 10 * time.Minute}, "quota 100")
			}
			if hasHistory {
				take(bucket.Request{Key: "sliding", Cost: 10}, "sliding 30 per 1h")
				blocked := bucket.Request{Key: fmt.Sprint("blocked/", round), Limit: bucket.MustParseLimit("quota 100"), Durability: bucket.Sync}
				must(t, c.Node("a").Block(t.Context(), blocked, time.Hour))
			}
			amend(t, c.Node("a"), [][]string{{"key=1", "o=1"}, {"!key", "-o", "p=1"}}[round]...)
			time.Sleep([]time.Duration{15 * time.Second, time.Second}[round])
		}
		keep := func(suffix string) {
			synctest.Wait()
			to := os.Getenv("STATE_PREFIX") + variant + suffix
			must(t, os.CopyFS(to, os.DirFS(dirs)))
			for _, node := range []string{"a", "b", "c"} {
				must(t, os.Remove(filepath.Join(to, node, "lock")))
			}
		}
		keep("-killed") // the files of running nodes are what SIGKILL leaves behind
		for _, node := range []string{"b", "a", "c"} {
			c.Leave(node)
		}
		keep("-stopped")
	})
}
