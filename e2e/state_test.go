package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A persistentCluster has three nodes with --state.
type persistentCluster struct {
	*harness.Fleet
	t *testing.T
}

// nodes includes crashed nodes, unlike Alive.
func (f *persistentCluster) nodes() []*harness.Node {
	return []*harness.Node{f.Node("a"), f.Node("b"), f.Node("c")}
}

// awaitLoaded waits until all nodes hold their partitions and have merged their saved state.
func (f *persistentCluster) awaitLoaded() {
	f.t.Helper()
	f.until("three members", func(n *harness.Node) bool {
		s, err := n.Status(testContext(f.t))
		return err == nil && s.Ready && len(s.Members) == 3 && s.Wanted == 0 && s.State != nil && s.State.Unmerged == 0
	})
}

func (f *persistentCluster) until(what string, is func(n *harness.Node) bool) {
	f.t.Helper()
	for _, n := range f.nodes() {
		for end := time.Now().Add(harness.Hang); !is(n); time.Sleep(20 * time.Millisecond) {
			if time.Now().After(end) {
				f.t.Fatalf("%s: no %s", n.Name, what)
			}
		}
	}
}

// awaitSaves waits for two complete new snapshots on every node.
func (f *persistentCluster) awaitSaves() {
	f.t.Helper()
	for range 3 {
		now := time.Now()
		f.until("save", func(n *harness.Node) bool {
			s, err := n.Status(testContext(f.t))
			return err == nil && s.State.Saved.After(now)
		})
	}
}

func (f *persistentCluster) remainingRange(keys []string, limit string) (least, most int64) {
	f.t.Helper()
	least = 1 << 40
	for _, key := range keys {
		for _, n := range f.nodes() {
			a := mustCheck(f.t, n.HTTP(), harness.Check{Key: key, Limit: limit, Cost: new(int64(0))})
			if a.Source == "degraded" {
				f.t.Errorf("%s serves %s without its holder: %+v", n.Name, key, a)
			}
			least, most = min(least, a.Remaining), max(most, a.Remaining)
		}
	}
	return least, most
}

// A graceful full restart loses nothing. A full crash loses the admissions since the last snapshot,
// and a corrupt file those of one more interval.
func TestQuotaSurvivesFullRestart(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	harness.AvoidMidnight()
	const limit = "quota 100 per month"
	dirs := t.TempDir()
	f := &persistentCluster{Fleet: harness.Start(t, 3, harness.Options{State: dirs, Args: []string{"--state-every", "500ms"}}), t: t}
	var keys []string
	for i := range 20 {
		keys = append(keys, fmt.Sprint("again/", i))
	}
	spend := func(tokens int64) {
		for i, key := range keys {
			if a := mustCheck(t, f.nodes()[i%3].HTTP(),
				harness.Check{Key: key, Limit: limit, Cost: new(tokens), ID: fmt.Sprint(key, tokens)}); !a.Allowed {
				t.Errorf("check of %d of %s = %+v, want allowed", tokens, key, a)
			}
		}
	}
	f.awaitLoaded()
	spend(60)

	f.RestartAll()
	f.awaitLoaded()
	spend(60) // with the same IDs, so they are not charged again
	if least, most := f.remainingRange(keys, limit); least != 40 || most != 40 {
		t.Errorf("after a stop of all %d to %d tokens are left, want 40", least, most)
	}
	f.awaitSaves()
	spend(7)
	f.KillAll()
	torn := filepath.Join(dirs, "c", "buckets")
	if err := os.Truncate(torn, 20); err != nil {
		t.Fatal(err)
	}

	f.StartTogether("a", "b", "c")
	f.awaitLoaded()
	if least, most := f.remainingRange(keys, limit); least < 33 || most > 40 {
		t.Errorf("after kill -9 of all %d to %d tokens are left, want 33 to 40", least, most)
	}
	c := f.Node("c")
	if line := c.FindLine(1, "skipped an unreadable snapshot file", "torn"); !strings.Contains(line, torn) {
		t.Errorf("c says %s, want the file", line)
	}
	if s, err := c.Status(testContext(t)); err != nil || s.State.Skipped != 1 {
		t.Errorf("c's status says %+v, %v, want one file skipped", s.State, err)
	}
}

func TestStateDirectoryIsExclusive(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	n := harness.Serve(t, "a", nil, nil, "--state", dir, "--state-every", "100ms")
	n.WaitReady()
	rejected := func(want string, args ...string) {
		t.Helper()
		ports := []string{"--http", ":0", "--api", ":0", "--grpc", ":0", "--admin", ":0", "--peer", ":0", "--gossip", ":0"}
		r := harness.Run(t, nil, append(append([]string{"serve", "--state", dir}, ports...), args...)...)
		if r.Status != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("serve %v ends with %d and %q, want 2 and %q", args, r.Status, r.Stderr, want)
		}
	}
	rejected("another process uses the directory", "--name", "b")
	if status := n.Stop(); status != 0 {
		t.Errorf("stop: exit status %d", status)
	}
	rejected(`contains the state of node "a" of cluster "noria", but this is node "b"`, "--name", "b")
	rejected(`of cluster "noria", but this is node "a" of "prod"`, "--name", "a", "--label", "prod")
	rejected("a node with --role gateway holds no keys", "--name", "a", "--role", "gateway")
}
