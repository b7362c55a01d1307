package cluster_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// spend charges every test key with sync durability. If a failover loses a bucket, ColdStart
// decides: bucket.Empty rejects its key, and bucket.Full starts it afresh.

type diskFault string

const (
	hungDisk diskFault = "hung"
	fullDisk diskFault = "full"
)

func forEachDiskFault(t *testing.T, test func(*testing.T, diskFault)) {
	t.Helper()
	for _, fault := range []diskFault{hungDisk, fullDisk} {
		t.Run(string(fault), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, fault) }) })
	}
}

// breakDisk injects a fault until repair is called. Hung operations never take effect.
func (f *budgetCluster) breakDisk(name string, fault diskFault) (repair func()) {
	guard, repaired := f.states[name].Guard(), make(chan struct{})
	guard.Intercept(func(op, _ string) error {
		switch {
		case fault == hungDisk:
			<-repaired
			return syscall.EIO
		case op == "write":
			return syscall.ENOSPC
		}
		return nil
	})
	repair = sync.OnceFunc(func() {
		guard.Intercept(func(string, string) error { return nil })
		close(repaired)
		synctest.Wait()
	})
	f.t.Cleanup(repair)
	return repair
}

func (f *budgetCluster) isJournalFailing(name string) bool {
	return f.Node(name).Status().State.JournalErr != ""
}

// The node reports the fault continuously, and recovers while idle.
func TestBadDiskFailsFast(t *testing.T) {
	forEachDiskFault(t, func(t *testing.T, fault diskFault) {
		f := startBudgetCluster(t, "a")
		f.spend("a", bucket.Full)
		repair, goroutines, began := f.breakDisk("a", fault), runtime.NumGoroutine(), time.Now()
		if rejected := f.spend("a", bucket.Full); rejected != budgetKeys || time.Since(began) > 2100*time.Millisecond {
			t.Errorf("%d keys are rejected in %v, expected all in about 2s", rejected, time.Since(began))
		}
		for range 300 {
			time.Sleep(100 * time.Millisecond)
			if !f.isJournalFailing("a") || f.Spend("async", monthly(), 1) != 1 {
				t.Fatalf("after %v: %+v, expected a failing journal and an admitted async request",
					time.Since(began), f.Node("a").Status().State)
			}
			f.spent["async"]++
		}
		if more := runtime.NumGoroutine() - goroutines; more > 15 {
			t.Errorf("%d goroutines have accumulated", more)
		}
		repair()
		time.Sleep(1100 * time.Millisecond)
		if f.isJournalFailing("a") {
			t.Error("the journal still fails a second after the repair")
		}
		f.kill("a")
		f.Add("a")
		f.verify()
	})
}

func TestLeaveWithBadDiskHandsOffFromMemory(t *testing.T) {
	testtier.Slow(t)
	forEachDiskFault(t, func(t *testing.T, fault diskFault) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		f.breakDisk("b", fault)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		began := time.Now()
		if err := f.Node("b").Leave(ctx); !errors.Is(err, cluster.ErrNotSaved) || f.Node("b").Status().Partitions > 0 {
			t.Errorf("Leave: %v, with %d partitions left; expected ErrNotSaved and none", err, f.Node("b").Status().Partitions)
		}
		f.kill("b")
		_ = f.states["b"].Close() // it fails on a hung disk
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the shutdown took %v, expected at most 5s", took)
		}
		f.verify()
	})
}
