package commands

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/metrics"
)

// A new port gets authentication, TLS, load shedding and metrics from its declaration alone.
func TestNewPortIsGuarded(t *testing.T) {
	t.Parallel()
	files := newAuthFixture(t)
	entered, release := make(chan struct{}), make(chan struct{})
	w, addr := files.modes()[2], ""
	w.prepare = func(s *server.Server) {
		var err error
		addr, err = s.OpenPort(settings.Port{Name: "new", Guard: settings.GuardAPI}, "127.0.0.1:0", func() (listener.Protocol, error) {
			return listener.HTTP{Server: s.PlainServer(time.Minute), Routes: []listener.Route{
				{
					Path: "/tea", Access: listener.Caller,
					Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }),
				},
				{Path: "/tea/pot", Access: listener.Caller, Handler: http.RedirectHandler("/tea", http.StatusFound)},
				{
					Path: "/slow", Access: listener.Caller,
					Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { close(entered); <-release }),
				},
			}}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	n := openNode(t, w, "--max-calls", "1")
	transport := &http.Transport{TLSClientConfig: n.tlsOf(portCaller{})}
	defer transport.CloseIdleConnections()
	token := files.callers[slices.IndexFunc(files.callers, func(c portCaller) bool { return c.apiToken })].token
	expect := func(url, token string, want int) {
		q := httptest.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		q.Header.Set("Authorization", "Bearer "+token)
		res, err := transport.RoundTrip(q)
		if err != nil {
			t.Errorf("%s: %v", url, err)
			return
		}
		defer res.Body.Close()
		if res.StatusCode != want {
			t.Errorf("%s with a token of %d bytes gets %d, want %d", url, len(token), res.StatusCode, want)
		}
	}
	expect("https://"+addr+"/tea", "", http.StatusUnauthorized)
	expect("http://"+addr+"/tea", token, http.StatusBadRequest) // net/http's response to plaintext
	expect("https://"+addr+"/tea", token, http.StatusTeapot)
	expect("https://"+addr+"/tea/pot", token, http.StatusFound)
	expect("https://"+addr+"/tea%2fpot", token, http.StatusNotFound)
	page := httptest.NewRecorder()
	metrics.Handler(n.Registry).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for _, want := range []string{`"418"`, `"new"`} {
		if !strings.Contains(page.Body.String(), want) {
			t.Errorf("the metrics have no label %s", want)
		}
	}
	if t.Failed() {
		return
	}
	var slow sync.WaitGroup
	slow.Go(func() { expect("https://"+addr+"/slow", token, http.StatusOK) })
	select {
	case <-entered:
		expect("https://"+addr+"/tea", token, http.StatusServiceUnavailable)
	case <-time.After(waitTimeout):
		t.Error("the slow request does not reach its handler")
	}
	close(release)
	slow.Wait()
}

// A port opens only if its guard can enforce every route's access level.
func TestUndeclaredAccessFailsClosed(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	page := func(a listener.Access) listener.Protocol {
		return listener.HTTP{Routes: []listener.Route{{Path: "/", Access: a, Handler: http.NotFoundHandler()}}}
	}
	openNode(t, authMode{prepare: func(s *server.Server) {
		for name, c := range map[string]struct {
			guard settings.GuardKind
			p     listener.Protocol
		}{
			"no access":                {settings.GuardAPI, page(0)},
			"no guard":                 {0, page(listener.Anyone)},
			"tokens at a public port":  {settings.GuardPublic, page(listener.Caller)},
			"callers at an admin port": {settings.GuardAdmin, page(listener.Caller)},
			"a method without a route": {settings.GuardAPI, listener.GRPC{Server: s.NewGRPC}},
			"TCP at a public port":     {settings.GuardPublic, listener.TCP(nil)},
		} {
			_, err := s.OpenPort(settings.Port{Name: "new", Guard: c.guard},
				"127.0.0.1:0", func() (listener.Protocol, error) { return c.p, nil })
			if err == nil || !strings.Contains(err.Error(), "access") {
				t.Errorf("%s: the port opens with %v, want an error about access", name, err)
			}
		}
	}})
}
