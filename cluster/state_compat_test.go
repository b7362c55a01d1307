package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/known"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Each directory is named after the commit whose three nodes wrote it, in the first 18 simulated
// seconds, before they stopped in turn or were killed after a save. fa8e2f1a has format 3; later
// releases have 4, or 5 with history. In their killed clusters, some spend and half the
// reservations are only in the journal. bucket.Empty keeps a lost bucket from passing unnoticed.
// To add a release, see snapshot/testdata/fleets/write_test.go.
func TestStateOfEarlierBuilds(t *testing.T) {
	testtier.Slow(t)
	for commit, build := range map[string]struct {
		partitions int
		ledger     string
	}{
		"af89e55":  {1024, ""},
		"2ec3bfc9": {1024, ""},
		"374db4fd": {1024, "!key -o p=1"},
		"fa8e2f1a": {32, "!key -o p=1"},
		"eb1c8a70": {32, "!key -o p=1"},
		"9bddbda6": {32, "!key -o p=1"},
		"39e4be8f": {32, "!key -o p=1"},

		"eb1c8a70-history": {32, "!key -o p=1"},
		"9bddbda6-history": {32, "!key -o p=1"},
	} {
		testStateOfBuild(t, commit, build.partitions, build.ledger)
	}
}

// The newest state is in the quick tier, and so runs under the race detector.
func TestStateOfLastBuild(t *testing.T) { testStateOfBuild(t, "39e4be8f-history", 32, "!key -o p=1") }

func testStateOfBuild(t *testing.T, commit string, partitions int, ledger string) {
	for _, name := range []string{commit + "-stopped", commit + "-killed"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dirs := t.TempDir()
				must(t, os.CopyFS(dirs, os.DirFS(filepath.Join("internal", "snapshot", "testdata", "fleets", name))))
				time.Sleep(30 * time.Second)
				setup := clustertest.Setup{Config: func(c *cluster.Config) {
					saving(t, dirs).Config(c)
					c.Ring.Partitions = partitions
				}}
				c := clustertest.StartWith(t, reopen(t, setup), "a", "b", "c")
				for run := range int64(2) {
					time.Sleep(time.Second) // for replication
					wantLedger(t, c, ledger)
					wantEarlierState(t, c.Node("b"), run)
					if strings.HasSuffix(commit, "-history") {
						wantEarlierHistory(t, c.Node("b"), run)
					}
					for _, node := range c.Names() {
						if s := c.Node(node).Status(); s.UnknownPartitions > 0 || s.State.Skipped > 0 || len(s.Warnings) > 0 {
							t.Errorf("in run %d, %s reports %q and %+v", run, node, s.Warnings, s.State)
						}
					}
					for _, node := range c.Names() {
						c.Kill(node)
					}
					if run == 0 {
						c.Add("a", "b", "c")
					}
				}
			})
		})
	}
}

func TestMemberFilesOfEarlierBuilds(t *testing.T) {
	for _, name := range []string{
		"fa8e2f1a-stopped", "fa8e2f1a-killed", "eb1c8a70-stopped", "eb1c8a70-killed", "9bddbda6-stopped", "9bddbda6-killed",
		"39e4be8f-stopped", "39e4be8f-killed",
	} {
		for node, want := range map[string][]string{"a": {"b", "c"}, "b": {"a", "c"}, "c": {"a", "b"}} {
			data, err := os.ReadFile(filepath.Join("internal", "snapshot", "testdata", "fleets", name, node, "members"))
			must(t, err)
			path := filepath.Join(t.TempDir(), "members")
			must(t, os.WriteFile(path, data, 0o600)) // Load checks the owner and mode, which Git does not preserve
			members, err := known.New(path, node, "noria").Load()
			must(t, err)
			var got []string
			for _, m := range members {
				if m.Gossip != "" && m.Peer != "" && !m.Seen.IsZero() {
					got = append(got, string(m.ID))
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("%s/%s lists %+v, want %q", name, node, members, want)
			}
		}
	}
}

// wantEarlierState takes one token per key and settles three reservations in each run.
func wantEarlierState(t *testing.T, n *cluster.Node, run int64) {
	t.Helper()
	take := func(key, text string, want int64) {
		r := bucket.Request{Key: key, Limit: bucket.MustParseLimit(text), Cost: 1, Durability: bucket.Sync, ColdStart: bucket.Empty}
		if d, err := n.Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded || d.Remaining != want-run-1 {
			t.Errorf("in run %d, %s gets %+v (%v), want %d tokens left", run, key, d, err, want-run-1)
		}
	}
	for _, text := range []string{"quota 100", "quota 100 per month", "1/h burst 100"} {
		for i := range int64(10) {
			take(fmt.Sprint(text, "/", i), text, 90-i)
		}
	}
	for i := range int64(6) {
		key, want := fmt.Sprint("reserved/", i), int64(60) // 40 tokens are reserved
		if i/3 == run {
			_, err := n.Settle(t.Context(), bucket.Settlement{Key: key, ID: "call", Cost: 15})
			must(t, err)
		}
		if i/3 <= run {
			want = 85
		}
		take(key, "quota 100", want)
	}
}

// wantEarlierHistory checks the blocks, and takes one sliding window token in each run.
func wantEarlierHistory(t *testing.T, n *cluster.Node, run int64) {
	t.Helper()
	r := bucket.Request{Key: "sliding", Limit: bucket.MustParseLimit("sliding 30 per 1h"), Cost: 1, Durability: bucket.Sync}
	if d, err := n.Check(t.Context(), r); err != nil || !d.Allowed || d.Remaining != 9-run {
		t.Errorf("in run %d, the sliding window gets %+v (%v), want %d tokens left", run, d, err, 9-run)
	}
	for _, key := range []string{"blocked/0", "blocked/1"} {
		r := bucket.Request{Key: key, Limit: bucket.MustParseLimit("quota 100"), Cost: 1}
		if d, err := n.Check(t.Context(), r); err != nil || !d.Banned {
			t.Errorf("in run %d, %s gets %+v (%v), want a ban", run, key, d, err)
		}
	}
}
