package cluster_test

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

var joins = flag.Int("joins", 16, "how often a node joins and leaves in TestJoinsLeakNothing")

// With -joins 1000 this takes minutes.
func TestJoinsLeakNothing(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		quota := bucket.Limit{Burst: 1_000_000}
		cycle := func(i int) {
			name := fmt.Sprint("n", i%7) // later runs use the same names again
			c.Add(name)
			c.Spend("k", quota, 3)
			if i%5 == 4 {
				c.Kill(name)
				c.Settle()
				return
			}
			c.Leave(name)
		}
		for i := range 10 { // warm up one-time allocations
			cycle(i)
		}
		time.Sleep(11 * time.Minute) // until the dead nodes are forgotten
		before := footprint(t)
		for i := range *joins {
			cycle(i)
		}
		time.Sleep(11 * time.Minute)
		after := footprint(t)
		t.Logf("before %+v, after %d joins %+v", before, *joins, after)
		if after.goroutines > before.goroutines || after.files > before.files {
			t.Errorf("%d joins and leaves left goroutines or files: %+v, before %+v", *joins, after, before)
		}
		if after.heap > before.heap+before.heap/4+1<<20 {
			t.Errorf("%d joins and leaves left memory: %+v, before %+v", *joins, after, before)
		}
	})
}

type resourceUsage struct {
	goroutines, files int
	heap              uint64
}

func footprint(t *testing.T) (p resourceUsage) {
	t.Helper()
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	p.goroutines, p.heap = runtime.NumGoroutine(), m.HeapAlloc
	if files, err := os.ReadDir("/proc/self/fd"); err == nil {
		p.files = len(files)
	}
	return p
}
