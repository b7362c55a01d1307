package jobs_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/examples/jobs"
)

const (
	workers     = 2  // each with a node and a queue client
	concurrency = 8  // jobs per worker
	tenants     = 2  // their names are 0 and 1
	slots       = 3  // of each tenant
	each        = 50 // jobs of each tenant, of which some panic
)

// A fixture has the workers and tracks their jobs.
type fixture struct {
	t     *testing.T
	slots []*jobs.Slots // of each worker

	running [tenants]atomic.Int64
	denied  atomic.Int64
	open    chan struct{} // closed when the first jobs may end
	release func()        // closes open
	done    sync.WaitGroup
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s := &fixture{t: t, open: make(chan struct{})}
	s.release = sync.OnceFunc(func() { close(s.open) })
	s.done.Add(tenants * each)
	var first string
	for i := range workers {
		c := noria.Config{Name: strconv.Itoa(i), Listen: "127.0.0.1:0"}
		c.Node.Label = "jobs"
		if first != "" {
			c.Join = []string{first}
		}
		fleet, err := noria.Start(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { fleet.Close() })
		first = fleet.Addr()
		fleet.OnDecision(func(_ string, _ bucket.Limit, d bucket.Decision, _ time.Duration) {
			if !d.Allowed && s.denied.Add(1) == 10 {
				s.release()
			}
		})
		s.slots = append(s.slots, &jobs.Slots{
			Fleet: fleet, Limit: bucket.Limit{Window: bucket.Concurrency, Burst: slots}, Starts: fleet.NamedLimiter("starts", "100000/s"),
			Keep: time.Minute, Pause: 20 * time.Millisecond,
		})
	}
	return s
}

// work is job n of tenant. The first jobs end when other jobs have found no slot.
func (s *fixture) work(tenant, n int) {
	defer s.done.Done()
	if now := s.running[tenant].Add(1); now > slots {
		s.t.Errorf("%d jobs of tenant %d run concurrently, want at most %d", now, tenant, slots)
		s.release()
	}
	<-s.open
	s.running[tenant].Add(-1)
	if n%10 == 0 {
		panic("a job that fails")
	}
}

// wantFree checks that each tenant has all its slots, and no more.
func (s *fixture) wantFree() {
	s.t.Helper()
	for tenant := range tenants {
		name := strconv.Itoa(tenant)
		err := s.all(name, slots)
		for end := time.Now().Add(10 * time.Second); err != nil && time.Now().Before(end); { // a CPU-starved node also denies
			err = s.all(name, slots)
		}
		if err != nil {
			s.t.Errorf("%d jobs of tenant %s = %v after all others have ended", slots, name, err)
		}
		if err := s.all(name, slots+1); !errors.Is(err, jobs.ErrBusy) {
			s.t.Errorf("%d jobs of tenant %s = %v, want ErrBusy", slots+1, name, err)
		}
	}
}

// all runs n nested jobs, and returns the error of the innermost one.
func (s *fixture) all(tenant string, n int) error {
	return s.slots[n%workers].Run(s.t.Context(), tenant, func(context.Context) error {
		if n == 1 {
			return nil
		}
		return s.all(tenant, n-1)
	})
}

// singleSlot gives each tenant one slot on a simulated cluster.
func singleSlot(t *testing.T) *jobs.Slots {
	t.Helper()
	node := clustertest.Start(t, "a", "b").Node("a")
	return &jobs.Slots{Fleet: node, Limit: bucket.MustParseLimit("concurrency 1"), Keep: 10 * time.Second, Pause: time.Second}
}

func TestJobOutlastsKeep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := singleSlot(t)
		err := s.Run(t.Context(), "a", func(ctx context.Context) error {
			time.Sleep(3 * s.Keep)
			if err := s.Run(ctx, "a", func(context.Context) error { return nil }); !errors.Is(err, jobs.ErrBusy) {
				t.Errorf("a second job = %v, want ErrBusy", err)
			}
			return ctx.Err()
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestLostSlotRequeuesJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := singleSlot(t)
		err := s.Run(t.Context(), "a", func(ctx context.Context) error {
			if err := s.Fleet.Reset(ctx, middleware.Key("jobs", "a")); err != nil {
				t.Error(err)
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, jobs.ErrBusy) {
			t.Errorf("a job that lost its slot = %v, want ErrBusy", err)
		}
	})
}

func TestPartitionedWorkerStopsBeforeSlotExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := singleSlot(t)
		cut := &partitionedCluster{Cluster: s.Fleet}
		s.Fleet = cut
		var began time.Time
		err := s.Run(t.Context(), "a", func(ctx context.Context) error {
			began = time.Now()
			cut.off.Store(true)
			<-ctx.Done()
			return ctx.Err()
		})
		if ran := time.Since(began); !errors.Is(err, jobs.ErrBusy) || ran >= s.Keep {
			t.Errorf("a job that was cut off = %v after %v, want ErrBusy before %v", err, ran, s.Keep)
		}
	})
}

// A partitionedCluster fails settlements while off is set.
type partitionedCluster struct {
	limiter.Cluster

	off atomic.Bool
}

func (c *partitionedCluster) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if c.off.Load() {
		return make([]bucket.Settled, len(s)), errors.New("cut off")
	}
	return c.Cluster.Settle(ctx, s...)
}
