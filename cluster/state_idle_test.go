package cluster_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/snapshot"
)

// lastWritten opens a copy of the latest snapshot, because the node holds the lock.
func lastWritten(t *testing.T, dirs, name string) snapshot.Info {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(dirs, name))); err != nil {
		t.Fatal(err)
	}
	d, err := snapshot.Open(dir, name, "noria")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	return d.Info()
}

// The files still count as current, and each of the two has all buckets.
func TestIdleNodeWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs, quota := t.TempDir(), bucket.Limit{Burst: 100}
		setup := reopen(t, saving(t, dirs))
		c := clustertest.StartWith(t, setup, "a")
		for range 2 {
			c.Spend("k", quota, 30)
			time.Sleep(25 * time.Second)
			before := lastWritten(t, dirs, "a").Written
			time.Sleep(25 * time.Second)
			if after := lastWritten(t, dirs, "a").Written; !after.Equal(before) {
				t.Errorf("a node at rest wrote at %v and at %v", before, after)
			}
			if age := time.Since(c.Node("a").Status().State.Saved); age > 12*time.Second {
				t.Errorf("the status calls the files %v old, want at most one interval", age)
			}
		}
		c.Kill("a")
		if err := os.WriteFile(filepath.Join(dirs, "a", "buckets"), []byte("noria\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c = clustertest.StartWith(t, setup, "a")
		if got := c.Spend("k", quota, 100); got != 40 {
			t.Errorf("%d tokens were left, want 40", got)
		}
	})
}

func TestReplicasAreSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs := t.TempDir()
		c := clustertest.StartWith(t, saving(t, dirs), "a")
		c.Spend("k", bucket.Limit{Burst: 100}, 1)
		time.Sleep(time.Minute)
		all := lastWritten(t, dirs, "a")
		c.Add("b")
		time.Sleep(15 * time.Second)
		for _, name := range c.Names() {
			if got := lastWritten(t, dirs, name); got.Partitions != all.Partitions || got.Members != 2 {
				t.Errorf("%s has saved %+v, want %d partitions and 2 members", name, got, all.Partitions)
			}
		}
	})
}
