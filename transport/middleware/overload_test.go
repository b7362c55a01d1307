package middleware_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/middleware"
)

// A Met is one limit that applies to a request.

type boundedQueue chan struct{}

func (boundedQueue) MaxWait() time.Duration { return time.Minute }
func (p boundedQueue) Leave()               { <-p }

func (p boundedQueue) Enter(time.Duration) bool {
	select {
	case p <- struct{}{}:
		return true
	default:
		return false
	}
}

// This must hold even if the queue outlasts callers' deadlines and several requests arrive per round trip.
func TestOverloadedQueueServesItsRate(t *testing.T) {
	testtier.Slow(t)
	for _, entry := range []string{"Node.Wait", "Limiter.Wait", "client", "server", "short queue", "two holders", "sync"} {
		t.Run(entry, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c")
				c.Net.SetLatency(10 * time.Millisecond)
				admit := queueEntry(t, c, entry)
				var admitted atomic.Int64
				var all sync.WaitGroup
				for i := range 500 {
					all.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), time.Second)
						defer cancel()
						if admit(ctx) && i >= 200 {
							admitted.Add(1)
						}
					})
					time.Sleep(10 * time.Millisecond)
				}
				all.Wait()
				if n := admitted.Load(); n < 29 || n > 31 {
					t.Errorf("10/s admitted %d requests in the last 3s, want 30", n)
				}
			})
		})
	}
}

// queueEntry returns a function that waits on node a for a 10/s limit held by b.
func queueEntry(t *testing.T, c *clustertest.Cluster, entry string) func(context.Context) bool {
	t.Helper()
	node, r := c.Node("a"), bucket.Request{Key: c.KeyAt("b", "k"), Limit: parse(t, "10/s burst 1 queue 50"), Cost: 1}
	config, met := middleware.Config{Checker: node}, []middleware.Met{{Request: r}}
	switch entry {
	case "Node.Wait":
		return func(ctx context.Context) bool {
			_, err := node.Wait(ctx, r)
			return err == nil
		}
	case "Limiter.Wait":
		l, err := limiter.New(limiter.Config{Cluster: node, Limit: r.Limit})
		if err != nil {
			t.Fatal(err)
		}
		return func(ctx context.Context) bool {
			_, err := l.Wait(ctx, r.Key, 1)
			return err == nil
		}
	case "client":
		call, err := middleware.UnaryClient(config, func(context.Context, string) ([]middleware.Met, error) { return met, nil })
		if err != nil {
			t.Fatal(err)
		}
		next := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error { return nil }
		return func(ctx context.Context) bool { return call(ctx, "/m", nil, nil, nil, next) == nil }
	case "short queue":
		met[0].Queue = make(boundedQueue, 3)
	case "two holders":
		met = append(met, middleware.Met{Request: bucket.Request{Key: c.KeyAt("c", "q"), Limit: parse(t, "window 80 per 1000d"), Cost: 1}})
	case "sync":
		c.Net.SetLatency(5 * time.Millisecond) // a quota takes two round trips
		met = append(met, middleware.Met{Request: bucket.Request{Key: c.KeyAt("c", "q"), Limit: parse(t, "quota 80"), Cost: 1}})
	}
	limit, err := middleware.HTTP(config, func(*http.Request) ([]middleware.Met, error) { return met, nil })
	if err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context) bool {
		w := httptest.NewRecorder()
		limit(served).ServeHTTP(w, get("").WithContext(ctx))
		return w.Body.String() == "served"
	}
}
