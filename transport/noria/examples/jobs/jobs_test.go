package jobs_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/examples/jobs"
)

const (
	workers = 2  // processes, each with a node and a client of the queue
	atOnce  = 8  // jobs that one process works on at once
	tenants = 2  // their names are 0 and 1
	slots   = 3  // of each tenant
	each    = 50 // jobs of each tenant, of which some panic
)

// A site has the workers of one fleet, and records their jobs.
type site struct {
	t     *testing.T
	slots []*jobs.Slots // of each worker

	running [tenants]atomic.Int64
	refused atomic.Int64
	open    chan struct{} // closed when the first jobs may end
	release func()        // closes open
	done    sync.WaitGroup
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, open: make(chan struct{})}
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
			if !d.Allowed && s.refused.Add(1) == 10 {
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
func (s *site) work(tenant, n int) {
	defer s.done.Done()
	if now := s.running[tenant].Add(1); now > slots {
		s.t.Errorf("%d jobs of tenant %d run at once, want at most %d", now, tenant, slots)
		s.release()
	}
	<-s.open
	s.running[tenant].Add(-1)
	if n%10 == 0 {
		panic("a job that fails")
	}
}

// wantFree checks that each tenant has all its slots, and no more.
func (s *site) wantFree() {
	s.t.Helper()
	for tenant := range tenants {
		name := strconv.Itoa(tenant)
		err := s.all(name, slots)
		for end := time.Now().Add(10 * time.Second); err != nil && time.Now().Before(end); { // a node that gets too little processor time refuses too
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
func (s *site) all(tenant string, n int) error {
	return s.slots[n%workers].Run(s.t.Context(), tenant, func(context.Context) error {
		if n == 1 {
			return nil
		}
		return s.all(tenant, n-1)
	})
}

// alone returns the slots of a worker whose tenants have one each. It is for tests in a bubble.
func alone(t *testing.T) *jobs.Slots {
	t.Helper()
	node := clustertest.Start(t, "a", "b").Node("a")
	return &jobs.Slots{Fleet: node, Limit: bucket.MustParseLimit("concurrency 1"), Keep: 10 * time.Second, Pause: time.Second}
}

// A job may take longer than Slots.Keep and has its slot until it ends.
func TestLongJob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := alone(t)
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

// A job that has lost its slot is told to end, and is put back.
func TestLostSlot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := alone(t)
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

// A worker that reaches no node ends its jobs before other workers may get their slots.
func TestCutWorker(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := alone(t)
		cut := &cutCluster{Cluster: s.Fleet}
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

// A cutCluster settles nothing while it is off.
type cutCluster struct {
	limiter.Cluster

	off atomic.Bool
}

func (c *cutCluster) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if c.off.Load() {
		return make([]bucket.Settled, len(s)), errors.New("cut off")
	}
	return c.Cluster.Settle(ctx, s...)
}
