package middleware_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/middleware"
)

// A Met is one limit that applies to a request, and One builds a Met of cost 1.

// olderHolder ignores MaxDelay.
type olderHolder struct{ middleware.Checker }

func (h olderHolder) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	rs = slices.Clone(rs)
	for i := range rs {
		rs[i].HasMaxDelay = false
	}
	return h.Checker.CheckAll(ctx, rs)
}

func limitedBy(t *testing.T, c middleware.Checker, met ...middleware.Met) http.Handler {
	t.Helper()
	limit, err := middleware.HTTP(middleware.Config{Checker: c}, func(*http.Request) ([]middleware.Met, error) { return met, nil })
	if err != nil {
		t.Fatal(err)
	}
	return limit(served)
}

// outcome returns the status, Retry-After and rounded duration of a request to h.
func outcome(h http.Handler) string {
	w, began := httptest.NewRecorder(), time.Now()
	h.ServeHTTP(w, get(""))
	return fmt.Sprintf("%d %q %v", w.Code, w.Header().Get("Retry-After"), time.Since(began).Round(time.Second))
}

// A queue keeps its order and length across nodes, and with any Checker.
func TestQueueOrderAndLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(time.Millisecond)
		for name, checkers := range map[string][]middleware.Checker{
			"nodes":  {c.Node("a"), c.Node("b"), c.Node("c")},
			"custom": {struct{ middleware.Checker }{c.Node("a")}},
			"older":  {olderHolder{c.Node("a")}},
		} {
			var handlers []http.Handler
			for _, checker := range checkers {
				handlers = append(handlers, limitedBy(t, checker, middleware.One(name, parse(t, "30/m burst 1 queue 4"), "")))
			}
			expected := []string{`200 "" 0s`, `200 "" 2s`, `200 "" 4s`, `200 "" 6s`, `200 "" 8s`, `429 "2" 0s`}
			got := make([]string, len(expected))
			var all sync.WaitGroup
			for i := range got {
				all.Go(func() { got[i] = outcome(handlers[i%len(handlers)]) })
				time.Sleep(30 * time.Millisecond)
			}
			all.Wait()
			if diff := cmp.Diff(expected, got); diff != "" {
				t.Errorf("%s (-expected +got):\n%s", name, diff)
			}
		}
	})
}

// A cached denial by a queued limit hides neither a spent quota nor one with room.
func TestQueueBehindCachedDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		pace := middleware.Met{Request: bucket.Request{Key: c.KeyAt("b", "k"), Limit: parse(t, "1/s burst 1 queue 9"), Cost: 1}}
		small := limitedBy(t, c.Node("a"), pace, middleware.One("small", parse(t, "quota 1"), ""))
		large := limitedBy(t, c.Node("a"), pace, middleware.One("large", parse(t, "quota 4"), ""))
		outcome(small)
		var all sync.WaitGroup
		defer all.Wait()
		for i := range 4 {
			all.Go(func() {
				if got, expected := outcome(large), fmt.Sprintf(`200 "" %ds`, i+1); got != expected {
					t.Errorf("got %s, expected %s", got, expected)
				}
			})
			time.Sleep(time.Millisecond)
		}
		if got := outcome(small); got != `429 "86400" 0s` {
			t.Errorf("a spent quota: got %s, expected an immediate 429", got)
		}
	})
}

// A queue serves its rate even if its first waiter is always about to disconnect.
func TestQueueOfImpatientClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := limitedBy(t, clustertest.Start(t, "a").Node("a"), middleware.One("pace", parse(t, "5/s burst 1 queue 99"), ""))
		var admitted atomic.Int64
		var all sync.WaitGroup
		for range 150 {
			all.Go(func() {
				ctx, leave := context.WithCancel(t.Context())
				time.AfterFunc(510*time.Millisecond, leave)
				w := httptest.NewRecorder()
				h.ServeHTTP(w, get("").WithContext(ctx))
				if w.Body.String() == "served" {
					admitted.Add(1)
				}
			})
			time.Sleep(20 * time.Millisecond)
		}
		all.Wait()
		if admitted.Load() != 18 {
			t.Errorf("5/s admitted %d requests in 3.5s, expected 18", admitted.Load())
		}
	})
}

// All waiters are served, at the limit's pace, when the holder of their queue is lost. Their order may change.
func TestQueueSurvivesFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		h := limitedBy(t, c.Node("a"),
			middleware.Met{Request: bucket.Request{Key: c.KeyAt("b", "k"), Limit: parse(t, "1/s burst 1 queue 9"), Cost: 1}})
		var ends [4]time.Time
		var all sync.WaitGroup
		for i := range ends {
			all.Go(func() {
				if got := outcome(h); got[:3] != "200" {
					t.Errorf("request %d: %s, expected 200", i, got)
				}
				ends[i] = time.Now()
			})
			time.Sleep(100 * time.Millisecond)
		}
		c.Cut("b")
		all.Wait()
		slices.SortFunc(ends[:], time.Time.Compare)
		for i := 1; i < len(ends); i++ {
			if gap := ends[i].Sub(ends[i-1]); gap < 900*time.Millisecond {
				t.Errorf("request %d passed %v after its predecessor, expected at least 1s", i, gap)
			}
		}
	})
}
