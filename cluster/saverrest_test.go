package cluster_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/snapshot"
)

// lastWritten describes the file that the named node wrote last. It opens a copy, because the node has the lock.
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

// A node at rest writes nothing, and still reports that its files are up to date. It saves the next change. Each of its two files
// has all buckets.
func TestRestWritesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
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

// If a partition moves after a long rest, it stays in the files until its new holder has saved it, and then goes.
func TestMovedAfterRestStaysSaved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dirs := t.TempDir()
		c := clustertest.StartWith(t, saving(t, dirs), "a")
		for _, key := range []string{"k/0", "k/1", "k/2", "k/3", "k/4", "k/5", "k/6", "k/7"} {
			c.Spend(key, bucket.Limit{Burst: 100}, 1)
		}
		time.Sleep(time.Minute)
		all := lastWritten(t, dirs, "a")
		c.Add("b")
		time.Sleep(12 * time.Second)
		if got := lastWritten(t, dirs, "a"); got.Partitions != all.Partitions || got.Members != 2 {
			t.Errorf("just after the move a has saved %+v, want %d partitions and 2 members", got, all.Partitions)
		}
		time.Sleep(45 * time.Second)
		a, b := lastWritten(t, dirs, "a").Partitions, lastWritten(t, dirs, "b").Partitions
		if b == 0 || a+b != all.Partitions {
			t.Errorf("later a has saved %d partitions and b %d, want some at b and %d together", a, b, all.Partitions)
		}
	})
}
