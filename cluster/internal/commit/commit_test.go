package commit_test

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/disk/disktest"
)

// A testDisk is a node's simulated disk, whose fsyncs take a millisecond.
type testDisk struct {
	files     *disktest.FS
	path      string
	failsSync atomic.Bool
}

func configure(t *testing.T, c *cluster.Config, path string) {
	c.State, c.Ring.Partitions = clustertest.OpenState(t, path, c.Name), 16
}

func start(t *testing.T, syncAlways bool, names ...string) (*clustertest.Cluster, map[string]*testDisk) {
	time.Sleep(time.Hour) // terms count from the time at which a bubble starts
	disks := map[string]*testDisk{}
	c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
		d := &testDisk{files: disktest.New(uint64(len(disks))), path: t.TempDir()}
		d.files.Fault = func(op, _ string) error {
			if op != "sync" {
				return nil
			}
			time.Sleep(time.Millisecond)
			if d.failsSync.Load() {
				return syscall.EIO
			}
			return nil
		}
		configure(t, c, d.path)
		d.files.Mount(c.State.Guard(), d.path)
		disks[c.Name], c.StateSyncAlways = d, syncAlways
	}}, names...)
	time.Sleep(2 * time.Second) // for replication
	return c, disks
}

var quota = bucket.MustParseLimit("quota 100 per month")

func charge(t *testing.T, c *clustertest.Cluster, key string) (bucket.Decision, error) {
	return c.Node("a").Check(t.Context(), bucket.Request{
		Key: key, Limit: quota, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty,
	})
}

// Sync spend survives when all nodes fail together, even if the holder's disk is lost too.
func TestSpendSurvivesFailureOfAllNodes(t *testing.T) {
	for name, test := range map[string]struct {
		syncAlways bool
		after      time.Duration
		fail       func(*disktest.FS) *disktest.FS
	}{
		"crash":                     {false, 0, (*disktest.FS).AfterCrash},
		"power loss a second later": {false, time.Second, (*disktest.FS).AfterPowerLoss},
		"power loss with always":    {true, 0, (*disktest.FS).AfterPowerLoss},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, disks := start(t, test.syncAlways, "a", "b", "c")
				keys := []string{c.KeyAt("a", "k"), c.KeyAt("b", "k"), c.KeyAt("c", "k")}
				for i := range 10 * len(keys) {
					if d, err := charge(t, c, keys[i%len(keys)]); err != nil || !d.Allowed {
						t.Fatalf("%+v, %v", d, err)
					}
				}
				time.Sleep(test.after)
				left := map[string]*disktest.FS{"a": test.fail(disks["a"].files), "b": test.fail(disks["b"].files), "c": disktest.New(0)}
				for name := range disks {
					c.Kill(name)
				}
				c = clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
					path := t.TempDir()
					if err := left[c.Name].Export(disks[c.Name].path, path); err != nil {
						t.Fatal(err)
					}
					configure(t, c, path)
				}}, "a", "b", "c")
				for _, key := range keys {
					if d, err := c.Node("a").Peek(t.Context(), key, quota); err != nil || d.Remaining != 90 {
						t.Errorf("%s: %+v, want 90 remaining; %v", key, d, err)
					}
				}
			})
		})
	}
}

// With --state-sync always, a response waits for the fsync of the holder, a, and of its heir, b.
func TestFailedSyncRejectsCharge(t *testing.T) {
	for _, test := range []struct {
		names   []string
		failing string
	}{{[]string{"a"}, "a"}, {[]string{"a", "b"}, "a"}, {[]string{"a", "b"}, "b"}} {
		t.Run(fmt.Sprint(test.failing, " of ", len(test.names)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, disks := start(t, true, test.names...)
				key := c.KeyAt("a", "k")
				for _, fails := range []bool{false, true} {
					disks[test.failing].failsSync.Store(fails)
					d, err := charge(t, c, key)
					rejected := c.Node(test.failing).Status().State.Unrecorded
					if d.Allowed == fails || rejected > 0 != fails {
						t.Errorf("fsync fails: %t, but got %+v with %d unrecorded changes; %v", fails, d, rejected, err)
					}
				}
				disks[test.failing].failsSync.Store(false)
			})
		})
	}
}
