package middleware_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/middleware"
)

// A Met is one limit that applies to a request, and One builds a Met of cost 1. MaxHold bounds the
// wait in a queue.

func TestCustomRejectionHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hourly, turns := parse(t, "2/h"), parse(t, "1/h queue 5")
		broken := errors.New("no database")
		config := middleware.Config{MaxHold: time.Second, Refuse: func(w http.ResponseWriter, _ *http.Request, why middleware.Refusal) {
			if got := [2]int64{why.Needed, why.Left}; why.DeniedBy != "" && got != [2]int64{1, 0} && got != [2]int64{3, 2} {
				t.Errorf("the request needed %d and found %d left, want 1 and 0, or 3 and 2 for the large one", why.Needed, why.Left)
			}
			w.WriteHeader(why.Status + 100)
			fmt.Fprintf(w, "%s|%s|%v|%v|%v", why.DeniedBy, why.Limit, why.RetryAfter,
				errors.Is(why.Err, middleware.ErrCaller), errors.Is(why.Err, broken))
		}}
		do := roundRobin(t, clustertest.Start(t, "a"), config, func(r *http.Request) ([]middleware.Met, error) {
			switch key := r.Header.Get("X-Api-Key"); key {
			case "forged":
				return nil, fmt.Errorf("%w: forged", middleware.ErrCaller)
			case "broken":
				return nil, broken
			case "busy":
				return nil, status.Error(codes.Unavailable, "busy")
			case "queue":
				return []middleware.Met{middleware.One("turns", turns, key)}, nil
			case "costly":
				met := middleware.One("costly", hourly, key)
				met.Request.Cost = 3
				return []middleware.Met{met}, nil
			default:
				return []middleware.Met{middleware.One("hourly", hourly, key)}, nil
			}
		})
		for i, c := range []struct {
			key    string
			status int
			body   string
			retry  string
		}{
			{"k", 200, "served", ""},
			{"k", 200, "served", ""},
			{"k", 529, "hourly|2/h|30m0s|false|false", "1800"},
			{"costly", 529, fmt.Sprintf("costly|2/h|%v|false|false", bucket.Never), "86400"},
			{"queue", 200, "served", ""},
			{"queue", 529, "||59m59s|false|false", "3599"}, // then the rest of the wait is within MaxHold
			{"forged", 501, "||0s|true|false", ""},
			{"busy", 603, "||1s|false|false", "1"},
			{"broken", 600, "||0s|false|true", ""},
		} {
			w := do(get(c.key))
			if h := w.Header(); w.Code != c.status || w.Body.String() != c.body || h.Get("Retry-After") != c.retry ||
				(c.status > 200) != (h.Get("Cache-Control") == "no-store") {
				t.Errorf("request %d of %s: %d %s, %v; want %d %s, Retry-After %q", i, c.key, w.Code, w.Body, h, c.status, c.body, c.retry)
			}
		}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		w := httptest.NewRecorder()
		service, err := middleware.HTTP(middleware.Config{
			Checker: contextErrChecker{},
			Refuse: func(http.ResponseWriter, *http.Request, middleware.Refusal) {
				t.Error("Refuse was called for a disconnected client")
			},
		}, func(*http.Request) ([]middleware.Met, error) {
			return []middleware.Met{middleware.One("hourly", hourly, "")}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		service(served).ServeHTTP(w, get("k").WithContext(gone))
	})
}

type contextErrChecker struct{}

func (contextErrChecker) CheckAll(ctx context.Context, _ []bucket.Request) (bucket.Decisions, error) {
	return nil, ctx.Err()
}
