package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A holder with a bad disk steps down: it gives up its partitions until the repair. bucket.Empty
// rejects keys whose buckets were lost, so a loss cannot pass unnoticed.

// spendFor charges all keys twice per second, round-robin across nodes. It returns the offset of
// the last rejection, or 0.
func (f *budgetCluster) spendFor(span time.Duration) (lastRejection time.Duration) {
	var callers sync.WaitGroup
	var mu sync.Mutex
	began, names := time.Now(), f.Names()
	for k := range f.keys {
		callers.Go(func() {
			r := bucket.Request{
				Key: fmt.Sprint("team/", k), Limit: monthly(), Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny,
				ColdStart: bucket.Empty,
			}
			time.Sleep(time.Duration(k) * 12 * time.Millisecond)
			for turn := k; time.Since(began) < span; turn++ {
				d, err := f.Node(names[turn%len(names)]).Check(context.Background(), r)
				mu.Lock()
				if err == nil && d.Allowed {
					f.spent[r.Key] += r.Cost
				} else {
					lastRejection = time.Since(began)
				}
				mu.Unlock()
				time.Sleep(500 * time.Millisecond)
			}
		})
	}
	callers.Wait()
	return lastRejection
}

// stepDownForDisk breaks the disk of b under load, and checks that b steps down in time.
func (f *budgetCluster) stepDownForDisk(fault diskFault) (repair func()) {
	f.t.Helper()
	repair = f.breakDisk("b", fault)
	last := f.spendFor(12 * time.Second)
	f.t.Logf("rejections ended after %v", last)
	if held := f.Node("b").Status().Partitions; !f.isJournalFailing("b") || last > 10*time.Second || held > 0 {
		f.t.Fatalf("rejections ended after %v, and b holds %d partitions; expected at most 10s, none, and a failing journal", last, held)
	}
	f.verify()
	return repair
}

func testOneBadDisk(t *testing.T, names ...string) {
	t.Helper()
	t.Run("returns", func(t *testing.T) {
		forEachDiskFault(t, func(t *testing.T, fault diskFault) {
			f := startBudgetCluster(t, names...)
			f.spend("a", bucket.Empty)
			f.stepDownForDisk(fault)()
			began := time.Now()
			for f.Node("b").Status().Partitions == 0 {
				if last := f.spendFor(time.Second); last > 0 || time.Since(began) > time.Minute {
					t.Fatalf("%v after the repair, b has not returned, or requests are rejected (%t)", time.Since(began), last > 0)
				}
			}
			t.Logf("b returned after %v", time.Since(began))
			f.verify()
			f.kill(names...)
			f.Add(names...)
			f.verify()
		})
	})
	t.Run("stale files", func(t *testing.T) {
		forEachDiskFault(t, func(t *testing.T, fault diskFault) {
			f := startBudgetCluster(t, names...)
			f.spend("a", bucket.Empty)
			f.reserveAll() // the stale files keep these open
			repair := f.breakDisk("b", fault)
			f.spendFor(10 * time.Second)
			f.settleAll()
			f.verify()
			f.kill(names...)
			repair()
			f.Add(names...)
			f.verify()
		})
	})
}

// The node steps down within 10 s, and later returns. Spend stays exact, even after a restart with
// its stale files.
func TestOneBadDiskOfThree(t *testing.T) {
	testtier.Slow(t)
	testOneBadDisk(t, "a", "b", "c")
}

func TestOneBadDiskOfTen(t *testing.T) {
	testtier.Long(t)
	testOneBadDisk(t, strings.Split("abcdefghij", "")...)
}

// No node steps down if the healthy ones would be no quorum.
func TestTwoBadDisksOfThree(t *testing.T) {
	testtier.Slow(t)
	forEachDiskFault(t, func(t *testing.T, fault diskFault) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		epoch, repairB, repairC := f.Node("a").Status().Epoch, f.breakDisk("b", fault), f.breakDisk("c", fault)
		for range 12 {
			f.spendFor(time.Second)
			for _, name := range f.Names() {
				if s := f.Node(name).Status(); s.Partitions == 0 || s.Epoch != epoch {
					t.Fatalf("%s holds %d partitions of ring %s, expected its share of ring %s", name, s.Partitions, s.Epoch, epoch)
				}
			}
		}
		repairB()
		repairC()
		time.Sleep(2 * time.Second)
		f.verify()
	})
}

// A node stays down while its disk is bad. After a crash of all nodes, its stale files and those of
// one other node are enough.
func TestBadDiskRestartsFirst(t *testing.T) {
	testtier.Slow(t)
	forEachDiskFault(t, func(t *testing.T, fault diskFault) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		repair := f.stepDownForDisk(fault)
		for range 400 {
			time.Sleep(100 * time.Millisecond)
			if f.Node("b").Status().Partitions > 0 {
				t.Fatal("b has returned with a bad disk")
			}
		}
		f.spend("b", bucket.Empty)
		f.kill("a", "b", "c")
		repair()
		f.Launch("b")
		<-f.Node("b").Ready()
		f.Add("a")
		f.verify()
		f.Add("c")
		f.verify()
	})
}
