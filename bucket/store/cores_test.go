package store

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const coresKeys = 10_000

type cacheLine struct {
	count atomic.Int64
	_     [56]byte
}

// BenchmarkSecondCore measures the throughput of two goroutines relative to that of one. They choose one of 10,000 keys
// at random for each check. Each metric is for another kind of work:
//
//   - store-x: checks by one Store
//   - disjoint-x: checks by a Store for each goroutine, so they write to no common memory
//   - lines-x: writes to the same 10,000 cache lines, without checks
//   - disjoint+line-x: as disjoint-x, and each check also writes to one of the same 10,000 cache lines. A limiter that
//     charges each check to a common bucket cannot write to fewer cache lines.
//
// Other work on the machine changes the results.
func BenchmarkSecondCore(b *testing.B) {
	if runtime.GOMAXPROCS(0) < 2 {
		b.Skip("needs two processors")
	}
	q := newWorkload(coresKeys, 16384, benchLimit())
	store, own := filledStore(b, q), [2]*Store{filledStore(b, q), filledStore(b, q)}
	lines := make([]cacheLine, coresKeys)
	take := func(s *Store, key int) {
		if d, err := s.Take(1, q.parts[key], &q.requests[key]); err != nil || d.RetryAfter > time.Hour {
			b.Error(d, err)
		}
	}
	loads := map[string]func(core, key int){
		"store-x":    func(_, key int) { take(store, key) },
		"disjoint-x": func(core, key int) { take(own[core], key) },
		"lines-x":    func(_, key int) { lines[key].count.Add(1) },
		"disjoint+line-x": func(core, key int) {
			lines[key].count.Add(1)
			take(own[core], key)
		},
	}
	ratios := make(map[string][]float64)
	for b.Loop() {
		for unit, do := range loads {
			one, two := timeCores(1, do), timeCores(2, do)
			ratios[unit] = append(ratios[unit], 2*one.Seconds()/two.Seconds())
		}
	}
	for unit, all := range ratios {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], unit)
	}
}

func timeCores(cores int, do func(core, key int)) time.Duration {
	var (
		ready atomic.Int32
		done  sync.WaitGroup
		began time.Time // set by the last goroutine that is ready
	)
	for core := range cores {
		done.Go(func() {
			random := rand.NewPCG(rand.Uint64(), 0)
			if ready.Add(1) == int32(cores) {
				began = time.Now()
			}
			for ready.Load() < int32(cores) { // so that all begin at the same time
				runtime.Gosched()
			}
			for range 400_000 {
				do(core, int(random.Uint64()>>32*coresKeys>>32))
			}
		})
	}
	done.Wait()
	return time.Since(began)
}
