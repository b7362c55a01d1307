package middleware_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/middleware"
)

// ByStatus charges a request's limits (each a Met) only for some response statuses, such as failed
// logins.

// A frameworkWriter is a ResponseWriter that does not come from net/http.
type frameworkWriter struct{ *httptest.ResponseRecorder }

func (frameworkWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) { return nil, nil, nil }

func oneFailure(name string) middleware.HTTPLimits {
	return middleware.ByStatus(middleware.PerKey(name, bucket.Limit{Burst: 1}, middleware.ByIP()), "401, 403", "2xx")
}

// A request whose status the middleware cannot see counts, and never passes for a success.
func TestByStatusInFramework(t *testing.T) {
	hijack := func(w http.ResponseWriter, _ *http.Request) { w.(http.Hijacker).Hijack() }
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		for name, c := range map[string]struct {
			handler          http.HandlerFunc
			upgrade          string
			counts, isLogged bool
		}{
			"failure": {handler: func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }, counts: true},
			"success": {handler: func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") }},
			"unseen":  {handler: func(http.ResponseWriter, *http.Request) {}, counts: true, isLogged: true},
			"hijack":  {handler: hijack, counts: true},
			"upgrade": {handler: hijack, upgrade: "websocket"},
		} {
			var log strings.Builder
			limit, _ := middleware.HTTP(middleware.Config{Checker: n, Log: slog.New(slog.NewTextHandler(&log, nil))}, oneFailure(name))
			r, w := httptest.NewRequest(http.MethodPost, "/", nil), httptest.NewRecorder()
			r.Header.Set("Upgrade", c.upgrade)
			limit(c.handler).ServeHTTP(frameworkWriter{httptest.NewRecorder()}, r)
			limit(c.handler).ServeHTTP(frameworkWriter{w}, r)
			if (w.Code == http.StatusTooManyRequests) != c.counts || strings.Contains(log.String(), "status is unknown") != c.isLogged {
				t.Errorf("%s: the second request got %d; log: %s", name, w.Code, &log)
			}
		}
	})
}

// An erringChecker fails all checks, and cannot settle.
type erringChecker struct{ err error }

func (c erringChecker) CheckAll(context.Context, []bucket.Request) (bucket.Decisions, error) {
	return nil, fmt.Errorf("node-7: %w", c.err)
}

// Adapters that cannot count by status say so, and do not fail open.
func TestByStatusUnsupported(t *testing.T) {
	var log strings.Builder
	c := middleware.Config{Checker: erringChecker{cluster.ErrNotReady}, FailOpen: true, Log: slog.New(slog.NewTextHandler(&log, nil))}
	limits, r, w := oneFailure("login"), httptest.NewRequest(http.MethodPost, "http://127.0.0.1/", nil), httptest.NewRecorder()
	limit, _ := middleware.HTTP(c, limits)
	limit(http.NotFoundHandler()).ServeHTTP(w, r)
	if w.Code != http.StatusInternalServerError {
		t.Errorf("HTTP: got %d, want 500", w.Code)
	}
	tripper, _ := middleware.RoundTripper(c, http.NewFileTransport(http.Dir(t.TempDir())), limits)
	if _, err := tripper.RoundTrip(r); !errors.Is(err, middleware.ErrConfig) {
		t.Errorf("RoundTripper: got %v, want ErrConfig", err)
	}
	intercept, _ := middleware.UnaryServer(c, func(context.Context, string) ([]middleware.Met, error) { return limits(r) })
	if _, err := intercept(t.Context(), nil, &grpc.UnaryServerInfo{}, nil); err == nil ||
		strings.Count(log.String(), "counts by response status") != 2 {
		t.Errorf("UnaryServer: got %v; log: %s", err, &log)
	}
}

// Full bans get a 503 that names the cause, but no node. They never fail open.
func TestUnenforceable(t *testing.T) {
	c := middleware.Config{Checker: erringChecker{bucket.ErrBansFull}, FailOpen: true}
	limit, _ := middleware.HTTP(c, middleware.PerKey("login", bucket.Limit{Burst: 1}, middleware.ByIP()))
	w := httptest.NewRecorder()
	limit(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/", nil))
	if body := w.Body.String(); w.Code != http.StatusServiceUnavailable || !strings.Contains(body, "number of bans") ||
		strings.Contains(body, "node-7") {
		t.Errorf("got %d %s", w.Code, body)
	}
}

// A full node fails open only for limits without a ban, in servers and in clients.
func TestFailOpenWhenFull(t *testing.T) {
	for _, one := range []struct {
		err     error
		limit   string
		rejects bool
	}{{bucket.ErrBansFull, "1/h ban 1h", true}, {bucket.ErrFull, "1/h ban 1h", true}, {bucket.ErrFull, "1/h", false}} {
		c := middleware.Config{Checker: erringChecker{one.err}, FailOpen: true}
		limits := middleware.PerKey("login", bucket.MustParseLimit(one.limit), middleware.ByIP())
		r, w := httptest.NewRequest(http.MethodGet, "http://127.0.0.1/", nil), httptest.NewRecorder()
		limit, _ := middleware.HTTP(c, limits)
		limit(http.NotFoundHandler()).ServeHTTP(w, r)
		if (w.Code != http.StatusNotFound) != one.rejects || strings.Contains(w.Body.String(), "--max-keys") != one.rejects {
			t.Errorf("HTTP, %s after %v: got %d %s", one.limit, one.err, w.Code, w.Body)
		}
		intercept, _ := middleware.UnaryClient(c, func(context.Context, string) ([]middleware.Met, error) { return limits(r) })
		err := intercept(t.Context(), "", nil, nil, nil,
			func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error { return nil })
		if (err != nil) != one.rejects {
			t.Errorf("UnaryClient, %s after %v: got %v", one.limit, one.err, err)
		}
	}
}
