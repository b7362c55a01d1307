package noria_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

type mockAPI func() (*http.Response, error)

func (m mockAPI) RoundTrip(*http.Request) (*http.Response, error) { return m() }

// exchange sends one request through s to an upstream that responds after 10 ms.
func exchange(t *testing.T, s *noria.Scheduler, status int, header http.Header) {
	t.Helper()
	res, err := s.RoundTripper(mockAPI(func() (*http.Response, error) {
		time.Sleep(10 * time.Millisecond)
		return &http.Response{StatusCode: status, Header: header, Body: http.NoBody}, nil
	}), nil).RoundTrip(httptest.NewRequest(http.MethodGet, "/", nil))
	if err != nil {
		t.Error(err)
		return
	}
	res.Body.Close()
}

// 24 reports of Retry-After: 5 pause every process for 5 s, including one that saw no 429.
func TestRoundTripperBacksOffTogether(t *testing.T) {
	for _, learn := range []string{"", "requests"} {
		synctest.Test(t, func(t *testing.T) {
			var all []*noria.Scheduler
			for _, f := range noriatest.StartN(t, 3) {
				all = append(all, newScheduler(t, f, "100/s", learn))
			}
			var workers sync.WaitGroup
			began := time.Now()
			for i := range 24 {
				workers.Go(func() { exchange(t, all[i%2], http.StatusTooManyRequests, http.Header{"Retry-After": {"5"}}) })
			}
			workers.Wait()
			time.Sleep(10 * time.Millisecond)
			for i := range 24 {
				workers.Go(func() {
					exchange(t, all[i%3], http.StatusOK, nil)
					if took := time.Since(began); took < 5*time.Second || took > 5500*time.Millisecond {
						t.Errorf("learn %q: worker %d resumed after %v, expected 5s", learn, i, took)
					}
				})
			}
			workers.Wait()
		})
	}
}

// One process learns for all, only on request, and never above the configured limit.
func TestRoundTripperLearns(t *testing.T) {
	for _, c := range []struct {
		learn, reported string
		took            time.Duration
	}{{"requests", "5", 4 * time.Second}, {"", "5", time.Second}, {"requests", "500", time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			fleets := noriatest.StartN(t, 2)
			here, there := newScheduler(t, fleets[0], "20/s burst 1", c.learn), newScheduler(t, fleets[1], "20/s burst 1", c.learn)
			exchange(t, here, http.StatusOK, http.Header{"X-Ratelimit-Limit-Requests": {c.reported}})
			began := time.Now()
			for range 20 {
				exchange(t, there, http.StatusOK, nil)
			}
			if took := time.Since(began); (took - c.took).Abs() > c.took/10 {
				t.Errorf("%+v: 20 requests took %v", c, took)
			}
		})
	}
}

// A response holds its slot until it ends, however it ends.
func TestRoundTripperReleasesSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScheduler(t, noriatest.Start(t), "concurrency 1", "")
		for _, end := range []string{"read", "close", "cancel", "upgrade", "error"} {
			call := noria.Call{Key: end}
			ctx, cancel := context.WithCancel(t.Context())
			t.Cleanup(cancel)
			res, err := s.RoundTripper(mockAPI(func() (*http.Response, error) {
				switch end {
				case "error":
					return nil, io.ErrUnexpectedEOF
				case "upgrade":
					cancel() // as a WebSocket dialer does after the handshake
					conn, _ := net.Pipe()
					return &http.Response{StatusCode: http.StatusSwitchingProtocols, Body: conn}, nil
				}
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("text"))}, nil
			}), func(*http.Request) noria.Call { return call }).RoundTrip(httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
			if (err != nil) != (end == "error") {
				t.Fatalf("%s: RoundTrip = %v", end, err)
			}
			if err == nil {
				time.Sleep(2 * time.Second)
				expectTurn(t, s, call, false)
			}
			switch end {
			case "read":
				_, _ = io.Copy(io.Discard, res.Body)
			case "cancel":
				cancel()
			case "close":
				res.Body.Close()
			case "upgrade":
				res.Body.(io.ReadWriteCloser).Close()
			}
			expectTurn(t, s, call, true)
		}
	})
}
