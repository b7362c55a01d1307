package noriaadmin_test

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriaadmin"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

const (
	token    = "0123456789abcdef0123456789abcdef"
	auth     = "Authorization: Bearer " + token
	resetAnn = `POST /limits/changes {"changes":[{"action":"reset","limit":"login","for":{"key":"ann"}}]}`
)

func handlerOf(t *testing.T, f *noria.Fleet, token string) http.Handler {
	t.Helper()
	h, err := noriaadmin.New(f, noriaadmin.Config{Token: token, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// expect sends a request of the form "METHOD PATH BODY", and checks the status and a part of the response.
func expect(t *testing.T, h http.Handler, request string, status int, part string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	words := append(strings.SplitN(request, " ", 3), "")
	w, r := httptest.NewRecorder(), httptest.NewRequest(words[0], words[1], strings.NewReader(words[2]))
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Set(name, value)
	}
	h.ServeHTTP(w, r)
	if w.Code != status || !strings.Contains(w.Body.String(), part) {
		t.Errorf("%s: %d %s, want %d with %q", request, w.Code, w.Body, status, part)
	}
	return w
}

func TestOnlyHealthChecksArePublic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := noriatest.Start(t)
		h, disabled := handlerOf(t, f, token+"\n"), handlerOf(t, f, " ")
		for _, request := range []string{
			"GET /", "GET /health", "GET /status", "GET /ring", "GET /console/state", "POST /members/forget", resetAnn,
		} {
			expect(t, h, request, 401, "token")
			expect(t, h, request, 401, "token", auth+"0")
			expect(t, disabled, request, 403, "Config.Token", "Authorization: Bearer ")
		}
		expect(t, disabled, "GET /healthz", 200, "ok")
		expect(t, disabled, "GET /readyz?strict", 200, "ready")
		basic := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("ann:"+token))
		for _, header := range []string{auth, basic, "X-Noria-Token: " + token} {
			expect(t, h, "GET /health", 200, `"members":1`, header)
		}
		expect(t, h, resetAnn, 403, "cross-origin", basic, "Sec-Fetch-Site: cross-site")
		expect(t, h, "GET /debug/pprof/", 404, "does not serve", auth)
		for _, bad := range []string{"short", "ops " + token, token + " read-only", "sha256:" + token + token} {
			if _, err := noriaadmin.New(f, noriaadmin.Config{Token: bad}); !errors.Is(err, noriaadmin.ErrConfig) ||
				strings.Contains(err.Error(), bad) {
				t.Errorf("token %q: %v, want ErrConfig without the token", bad, err)
			}
		}
	})
}

func TestRedirectsKeepThePrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := handlerOf(t, noriatest.Start(t), token)
		for _, c := range [][2]string{{"/a/b", "/a/b"}, {"/a/b", "/a/b/"}, {"/a/b/", "/a/b/"}, {"/a/b", "/a/b/console/"}} {
			mounted, status := http.StripPrefix(c[0], h), 302
			if strings.Contains(c[1], "console") {
				status = 301
			}
			to, err := (&url.URL{Path: c[1]}).Parse(expect(t, mounted, "GET "+c[1], status, "", auth).Header().Get("Location"))
			if err != nil {
				t.Fatal(err)
			}
			expect(t, mounted, "GET "+to.Path, 200, "console/static/main.js", auth)
		}
	})
}

// A Fleet that is joining stays ready, reports why it is alone, and resets its local buckets. The
// same handler shows the cluster later.
func TestJoiningFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // for the last probes of memberlist
		network := clustertest.NewNet(1)
		start := func(host string, wait time.Duration, join ...string) (*noria.Fleet, error) {
			c := noria.Config{Name: host, Listen: host + ":7946", Join: join, StartWait: wait, Logger: slog.New(slog.DiscardHandler)}
			c.Node.Ring.Partitions = 64
			c.Node.GossipTransport, _ = network.Transport(c.Listen)
			c.Peers.Listener, _ = network.Listen(host + ":7947")
			c.Peers.Dialer = func(ctx context.Context, addr string) (net.Conn, error) { return network.Dial(ctx, host, addr) }
			return noria.Start(t.Context(), c)
		}
		seed := network.Host()
		f, err := start(network.Host(), time.Second, seed+":7946")
		defer func() { f.Close() }()
		if err == nil {
			t.Fatal("Start succeeded without its seed")
		}
		h, login := handlerOf(t, f, token), f.NamedLimiter("login", "1/h")
		expect(t, h, "GET /readyz", 200, "degraded")
		if w := expect(t, h, "GET /readyz?strict", 503, "degraded"); strings.Contains(w.Body.String(), seed) {
			t.Errorf("the public response names a host: %s", w.Body)
		}
		expect(t, h, "GET /status", 200, "keeps joining", auth)
		expect(t, h, "GET /members", 200, "members", auth)
		expect(t, h, "GET /console/state?rates=1", 200, `"ready":false`, auth)
		login.Allow(t.Context(), "ann")
		expect(t, h, resetAnn, 200, "only to this process", auth)
		if !login.Allow(t.Context(), "ann") {
			t.Error("the local bucket was not reset")
		}

		other, err := start(seed, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close()
		time.Sleep(time.Minute)
		expect(t, h, "GET /readyz?strict", 200, "ready")
		expect(t, h, "GET /console/state", 200, `"id":"`+seed, auth)
		expect(t, h, resetAnn, 200, `"members":2`, auth)
	})
}

func TestFleetWithoutNode(t *testing.T) {
	f, _ := noria.Start(t.Context(), noria.Config{Join: []string{"wrong://"}, Logger: slog.New(slog.DiscardHandler)})
	defer f.Close()
	h := handlerOf(t, f, token)
	expect(t, h, "GET /readyz", 200, "degraded")
	expect(t, h, "GET /health", 200, `"alone":true`, auth)
	expect(t, h, "GET /status", 503, "could not start", auth)
}

func TestOpenConsoleDoesNotBlockShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		host := network.Host()
		listener, _ := network.Listen(host + ":80")
		server := &http.Server{Handler: handlerOf(t, noriatest.Start(t), token)}
		go server.Serve(listener)
		client := http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, host, addr) },
		}}
		res, err := client.Get("http://ann:" + token + "@" + host + "/console/live")
		if err != nil || res.StatusCode != http.StatusOK {
			t.Fatal(res, err)
		}
		defer res.Body.Close()
		go io.Copy(io.Discard, res.Body)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
}
