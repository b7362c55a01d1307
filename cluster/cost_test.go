package cluster_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestMemoryMatchesCostModel(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	each := 0.0
	for _, keys := range []int{250_000, 354_000, 500_000, 707_000} { // average over load factors, because tables double
		empty := liveBytes()
		s := filledStore(t, keys)
		each += float64(liveBytes()-empty) / float64(keys) / 4
		runtime.KeepAlive(s)
	}
	checkMemory(t, "a bucket with a key of 16 bytes", each, cost.BucketBytes+16)
	before := liveBytes()
	n, err := cluster.New(cluster.Config{Name: "a", Transport: clustertest.NewWires(clustertest.NewNet(1)).Transport("h")})
	if err != nil {
		t.Fatal(err)
	}
	checkMemory(t, "a node that has nothing", float64(liveBytes()-before), cost.EmptyNodeBytes-cost.TableBytes)
	runtime.KeepAlive(n)
}

func filledStore(t *testing.T, keys int) *store.Store {
	t.Helper()
	s, err := store.New(store.Config{Partitions: cost.Ring})
	if err != nil {
		t.Fatal(err)
	}
	for p := range cost.Ring {
		s.Hold(p)
	}
	for i := range keys {
		r := bucket.Request{Key: fmt.Sprintf("user:%011d", i), Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 10}, Cost: 1}
		if _, err := s.Take(0, i%cost.Ring, &r); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func checkMemory(t *testing.T, what string, got, want float64) {
	t.Helper()
	t.Logf("%s takes %.0f bytes, the model reports %.0f", what, got, want)
	if err := cost.Near("memory of "+what, got, want); err != nil {
		t.Error(err)
	}
}

func liveBytes() uint64 {
	var m runtime.MemStats
	for range 3 {
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}
