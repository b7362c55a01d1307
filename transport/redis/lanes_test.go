package redis

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
)

type blockingLimiter struct {
	capability.Limiter
	calls    atomic.Int64
	released chan struct{}
}

func (s *blockingLimiter) Check(context.Context, bucket.Request) (bucket.Decision, error) {
	s.calls.Add(1)
	<-s.released
	return bucket.Decision{Allowed: true}, nil
}

// All lanes run concurrently, idle workers are bounded and reused, and none leaks.
func TestWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &blockingLimiter{released: make(chan struct{})}
		c, w := &conn{server: &Server{limiter: &limiter{Limiter: l}}, client: t.Context()}, &workers{lanes: make(chan lane)}
		const many = maxIdleWorkers + 50
		qs := make([]call, many)
		var done sync.WaitGroup
		for range 2 {
			l.calls.Store(0)
			done.Add(many)
			for i := range qs {
				w.start(lane{c, qs, i + 1, &done})
			}
			synctest.Wait()
			if got := l.calls.Load(); got != many {
				t.Fatalf("%d of %d lanes are decided on at the same time", got, many)
			}
			for range many {
				l.released <- struct{}{}
			}
			done.Wait()
			synctest.Wait()
			if got := w.waiting.Load(); got != maxIdleWorkers {
				t.Errorf("%d workers wait, want %d", got, maxIdleWorkers)
			}
		}
		w.stop() // the bubble fails if a worker is left
	})
}
