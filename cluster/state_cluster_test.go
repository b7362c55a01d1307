package cluster_test

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// As a ColdStart rule, bucket.Empty rejects keys whose buckets were lost, so a loss cannot pass
// unnoticed. State.Unmerged counts saved partitions that are loaded but not yet merged into the
// cluster.

// saving makes nodes persist in subdirectories of dirs.
// internal/snapshot/testdata/fleets/write_test.go calls it by this name in every release.
func saving(t *testing.T, dirs string) clustertest.Setup {
	t.Helper()
	return clustertest.Setup{Config: func(c *cluster.Config) {
		c.State = clustertest.OpenState(t, filepath.Join(dirs, c.Name), c.Name)
	}}
}

// reopen closes a node's directory before it restarts, as a process exit would.
func reopen(t *testing.T, s clustertest.Setup) clustertest.Setup {
	t.Helper()
	config, open := s.Config, []*snapshot.Dir{}
	s.Config = func(c *cluster.Config) {
		for _, d := range open {
			if filepath.Base(d.Path()) == c.Name {
				_ = d.Close()
			}
		}
		config(c)
		open = append(open, c.State)
	}
	return s
}

func TestQuotaSurvivesClusterRestart(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		quota := bucket.Limit{Burst: 100}
		keys := []string{"k/0", "k/1", "k/2", "k/3", "k/4", "k/5", "k/6", "k/7"}
		c := clustertest.StartWith(t, setup, "a", "b", "c")
		for i, key := range keys {
			c.Spend(key, quota, 60)
			takeWithID(t, c.Node("abc"[i%3:i%3+1]), key, quota)
		}
		for _, name := range []string{"b", "a", "c"} {
			c.Leave(name)
		}
		time.Sleep(time.Hour)
		c = clustertest.StartWith(t, setup, "a", "b", "c")
		for i, key := range keys {
			takeWithID(t, c.Node("abc"[i%3:i%3+1]), key, quota) // after an hour the id is forgotten, so this is charged
			if got := c.Spend(key, quota, 60); got != 38 {
				t.Errorf("%d tokens of %s were left, want 38", got, key)
			}
		}
	})
}

// Unused keys stay full, and do not count as lost.
func TestHoldersRestartWhileGatewayRuns(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		config := setup.Config
		setup.Config = func(c *cluster.Config) {
			c.Role = cluster.RoleGateway
			if c.Name != "g" {
				c.Role = cluster.RoleHolder
				config(c)
			}
		}
		quota := bucket.Limit{Burst: 100}
		c := clustertest.StartWith(t, setup, "a", "b", "g")
		c.Spend("spent", quota, 60)
		time.Sleep(time.Second)
		for _, name := range []string{"a", "b"} {
			c.Leave(name)
		}
		time.Sleep(time.Minute)
		c.Add("a", "b")
		for key, want := range map[string]int64{"spent": 40, "k/0": 100, "k/1": 100, "k/2": 100, "k/3": 100} {
			r := bucket.Request{Key: key, Limit: quota, Cost: want, ColdStart: bucket.Empty}
			if d, err := c.Node("g").Check(context.Background(), r); err != nil || !d.Allowed || d.Remaining != 0 {
				t.Errorf("%+v, %v for the last %d tokens of %s", d, err, want, key)
			}
		}
	})
}

// Only the last 20 ms are lost. IDs from the last two minutes are charged once.
func TestQuotaSurvivesClusterCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		quota := bucket.Limit{Burst: 100}
		c := clustertest.StartWith(t, setup, "a", "b", "c")
		keys := []string{c.KeyAt("a", "k"), c.KeyAt("b", "k"), c.KeyAt("c", "k")}
		for _, key := range keys {
			c.Spend(key, quota, 60)
			takeWithID(t, c.Node("a"), key, quota)
		}
		time.Sleep(12 * time.Second)
		for _, key := range keys {
			c.Spend(key, quota, 5)
		}
		time.Sleep(50 * time.Millisecond)
		for _, name := range []string{"a", "b", "c"} {
			c.Kill(name)
		}
		c = clustertest.StartWith(t, setup, "c", "b", "a")
		for _, key := range keys {
			takeWithID(t, c.Node("b"), key, quota)
			if got := c.Spend(key, quota, 60); got != 34 {
				t.Errorf("%d tokens of %s were left, want 34", got, key)
			}
		}
	})
}

func takeWithID(t *testing.T, n *cluster.Node, key string, l bucket.Limit) {
	t.Helper()
	d, err := n.Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1, ID: "once"})
	if err != nil || !d.Allowed {
		t.Errorf("check with an id of %s: %+v, %v", key, d, err)
	}
}

func TestLiveBucketsSupersedeSavedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		quota := bucket.Limit{Burst: 100}
		c := clustertest.StartWith(t, setup, "a", "b", "c")
		key := c.KeyAt("c", "k")
		c.Spend(key, quota, 60)
		time.Sleep(12 * time.Second) // until it is saved
		c.Kill("c")
		c.Settle()
		if err := c.Node("a").Reset(context.Background(), key); err != nil {
			t.Fatal(err)
		}
		c.Spend(key, quota, 10)
		c.Add("c")
		if s := c.Node("c").Status().State; s == nil || s.Loaded == 0 || s.Unmerged > 0 {
			t.Errorf("c has %+v, want that it loaded something and has nothing to bring", s)
		}
		if got := c.Spend(key, quota, 100); got != 90 {
			t.Errorf("%d tokens were left, want 90", got)
		}
	})
}

// The cluster restarts from saved replicas, which supersede the late node's own files.
func TestRestartWithOneNodeLate(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		quota := bucket.Limit{Burst: 100}
		c := clustertest.StartWith(t, setup, "a", "b", "c")
		key := c.KeyAt("c", "k")
		c.Spend(key, quota, 60)
		time.Sleep(12 * time.Second)
		for _, name := range []string{"a", "b", "c"} {
			c.Kill(name)
		}
		c = clustertest.StartWith(t, setup, "a", "b")
		c.Spend(key, quota, 10)
		c.Add("d") // so that partitions move
		c.Add("c")
		if got := c.Spend(key, quota, 100); got != 30 {
			t.Errorf("%d tokens were left, want 30", got)
		}
	})
}
