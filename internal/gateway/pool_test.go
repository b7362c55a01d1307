package gateway_test

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDialFailureIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
routes:
  all: {path: /, upstreams: ["http://down", "http://up"]}
`, hosts{"down": nil, "up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })})
		for range 10 {
			if res, body := r.do("POST", "/", "all of it"); res.StatusCode != http.StatusOK || body != "all of it" {
				t.Errorf("POST: %d %q, want the body back", res.StatusCode, body)
			}
		}
	})
}

func TestOnlySafeRequestsAreResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		r := newFixture(t, `
routes:
  all: {path: /, upstreams: ["http://up"], retries: 2}
`, hosts{"up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			calls.Add(1)
			panic(http.ErrAbortHandler)
		})})
		if res, _ := r.do("POST", "/", "pay"); res.StatusCode != http.StatusBadGateway || calls.Load() != 1 {
			t.Errorf("POST: %d after %d attempts, want 502 after one", res.StatusCode, calls.Load())
		}
		calls.Store(0)
		if res, _ := r.do("GET", "/", ""); res.StatusCode != http.StatusBadGateway || calls.Load() != 3 {
			t.Errorf("GET: %d after %d attempts, want 502 after three", res.StatusCode, calls.Load())
		}
	})
}

func TestUnhealthyUpstreamIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var healthy atomic.Bool
		var calls atomic.Int64
		r := newFixture(t, `
routes:
  all: {path: /, upstreams: ["http://one", "http://two"], health: {path: "/up?deep=1", interval: 1s, timeout: 1s}}
`, hosts{
			"one": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.RequestURI != "/up?deep=1":
					calls.Add(1)
				case !healthy.Load():
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			}),
			"two": http.HandlerFunc(hello),
		})
		time.Sleep(3 * time.Second)
		for range 10 {
			r.do("GET", "/", "")
		}
		if n := calls.Load(); n != 0 {
			t.Errorf("%d requests went to an unhealthy upstream", n)
		}
		healthy.Store(true)
		time.Sleep(3 * time.Second)
		for range 10 {
			r.do("GET", "/", "")
		}
		if n := calls.Load(); n != 5 {
			t.Errorf("%d of 10 requests went to an upstream that is healthy again, want 5", n)
		}
	})
}

func TestLeastRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hold := make(chan struct{})
		var slow, quick atomic.Int64
		r := newFixture(t, `
routes:
  all: {path: /, upstreams: ["http://slow", "http://quick"]}
`, hosts{
			"slow":  http.HandlerFunc(func(http.ResponseWriter, *http.Request) { slow.Add(1); <-hold }),
			"quick": http.HandlerFunc(func(http.ResponseWriter, *http.Request) { quick.Add(1) }),
		})
		done := make(chan struct{})
		for slow.Load() == 0 {
			go func() { r.do("GET", "/", ""); done <- struct{}{} }()
			time.Sleep(time.Second)
			select {
			case <-done:
			default:
			}
		}
		before := quick.Load()
		for range 10 {
			r.do("GET", "/", "")
		}
		if slow.Load() != 1 || quick.Load()-before != 10 {
			t.Errorf("%d requests at the upstream that is busy, %d at the other, want 1 and 10", slow.Load(), quick.Load()-before)
		}
		close(hold)
		<-done
	})
}
