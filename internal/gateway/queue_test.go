package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestQueueOverflowIsDenied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  calm: {limit: 1/s burst 1 queue 3}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [calm]}
`, hosts{"up": http.HandlerFunc(hello)})
		began := time.Now()
		type response struct {
			status int
			after  time.Duration
		}
		responses := make(chan response, 5)
		for range 5 {
			go func() {
				res, err := r.client.Do(r.request("GET", "/", ""))
				if err != nil {
					t.Error(err)
					responses <- response{}
					return
				}
				_ = res.Body.Close()
				responses <- response{res.StatusCode, time.Since(began).Round(time.Second)}
			}()
		}
		var denied int
		turns := map[time.Duration]int{}
		for range 5 {
			a := <-responses
			if a.status == http.StatusTooManyRequests {
				denied++
				continue
			}
			turns[a.after]++
		}
		if denied != 1 || turns[0] != 1 || turns[time.Second] != 1 || turns[2*time.Second] != 1 || turns[3*time.Second] != 1 {
			t.Errorf("%d were denied, the others were admitted after %v, want one denied and one admitted each second", denied, turns)
		}
	})
}

func TestRouteBoundsQueueWaitAndLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  calm: {limit: 1/s burst 1 queue 100}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [calm], queue: {wait: 2s, requests: 1}}
`, hosts{"up": http.HandlerFunc(hello)})
		statuses := make(chan int, 2)
		r.do("GET", "/", "")
		go func() {
			res, _ := r.do("GET", "/", "") // waits a second
			statuses <- res.StatusCode
		}()
		time.Sleep(100 * time.Millisecond)
		for _, why := range []string{"somebody waits", "its turn is too late"} {
			res, body := r.do("GET", "/", "")
			if res.StatusCode != http.StatusTooManyRequests || res.Header.Get("Retry-After") == "" ||
				!strings.Contains(body, "queue-full") {
				t.Errorf("where %s: %d %v %s, want 429 with Retry-After", why, res.StatusCode, res.Header, body)
			}
		}
		if s := <-statuses; s != http.StatusOK {
			t.Errorf("the one that waited: %d, want 200", s)
		}
	})
}

func TestQueueHoldsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  user: {key: path, limit: 1/s burst 1 queue 5}
  gpu: {unit: concurrency, limit: 1}
routes: {all: {path: /, upstreams: ["http://up"], limits: [user, gpu]}}
`, hosts{"up": http.HandlerFunc(hello)})
		began := time.Now()
		var all sync.WaitGroup
		for _, call := range []struct {
			path string
			end  time.Duration
		}{{"/a", 0}, {"/a", time.Second}, {"/a", 2 * time.Second}, {"/b", 0}} {
			all.Go(func() {
				if res, body := r.do("GET", call.path, ""); res.StatusCode != http.StatusOK ||
					time.Since(began).Round(time.Second) != call.end {
					t.Errorf("%s: %d %s after %v, expected 200 after %v", call.path, res.StatusCode, body, time.Since(began), call.end)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		all.Wait()
	})
}

func TestLeavingQueueChargesNoOtherLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  calm: {limit: 1/s burst 1 queue 100}
  month: {limit: quota 100}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [calm, month], queue: {wait: 2s}}
`, hosts{"up": http.HandlerFunc(hello)})
		r.do("GET", "/", "")
		for range 4 {
			ctx, leave := context.WithTimeout(t.Context(), 10*time.Millisecond)
			if res, err := r.client.Do(r.request("GET", "/", "").WithContext(ctx)); err == nil {
				_ = res.Body.Close()
			}
			leave()
		}
		time.Sleep(10 * time.Second)
		res, _ := r.do("GET", "/", "")
		if got := strings.Join(res.Header["Ratelimit"], ", "); res.StatusCode != http.StatusOK || !strings.Contains(got, `"month";r=98`) {
			t.Errorf("%d, RateLimit: %s, want 98 left of the month", res.StatusCode, got)
		}
	})
}
