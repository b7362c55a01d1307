package gateway_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A check has the credential and headers that a real request to the same upstream has.
func TestHealthCheckLooksLikeRealRequest(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"route", "own"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name+"-key"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ fields, sharedHost, ownHost string }{
		{"health: {path: /up}", "shared", "own"},
		{"health: {path: /up}, upstream_host: keep", "shared", "own"},
		{"health: {path: /up}, upstream_host: inner.example", "inner.example", "inner.example"},
		{"health: {path: /up, host: shop.example}, upstream_host: keep", "shop.example", "shop.example"},
		{"health: {path: /up, host: shop.example}, upstream_host: inner.example", "shop.example", "shop.example"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			got := map[string]string{}
			record := func(name string) http.HandlerFunc {
				return func(_ http.ResponseWriter, r *http.Request) {
					mu.Lock()
					defer mu.Unlock()
					got[name] = fmt.Sprint(r.Host, r.RequestURI, r.Header["Authorization"], r.Header["Api-Key"], r.Header["X-Version"])
				}
			}
			newFixture(t, strings.ReplaceAll(`routes: {r: {upstream_key: {file: 'DIR/route'}, headers: {X-Version: v2}, `+c.fields+`,
  upstreams: ["http://shared/api", {url: "http://own", key: {file: 'DIR/own', header: Api-Key}}]}}`, "DIR", dir),
				hosts{"shared": record("shared"), "own": record("own")})
			time.Sleep(time.Second)
			mu.Lock()
			defer mu.Unlock()
			if diff := cmp.Diff(map[string]string{
				"shared": c.sharedHost + "/api/up[Bearer route-key] [] [v2]", "own": c.ownHost + "/up[] [own-key] [v2]",
			}, got); diff != "" {
				t.Errorf("%s (-want +got):\n%s", c.fields, diff)
			}
		})
	}
}

// echoPath sends an invalid response that quotes the request's target.
func echoPath(w http.ResponseWriter, r *http.Request) {
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		fmt.Fprintf(conn, "GET %s\r\n\r\n", r.RequestURI)
		_ = conn.Close()
	}
}

// A check that keeps failing logs one warning, with its cause and without the URL's path or query.
func TestFailedHealthCheckIsLogged(t *testing.T) {
	for cause, up := range map[string]http.Handler{
		"status 404":                        http.NotFoundHandler(),
		"nobody listens":                    nil,
		"no response within health.timeout": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
		"":                                  http.HandlerFunc(echoPath),
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, `routes: {r: {upstreams: ["http://up/v3/secret"], health: {path: "/up?key=secret", interval: 1s}}}`,
				hosts{"up": up})
			time.Sleep(10 * time.Second)
			log := r.log.String()
			if strings.Count(log, "upstream health changed") != 1 || strings.Contains(log, "secret") ||
				!strings.Contains(log, `level=WARN msg="upstream health changed" route=r upstream=up well=false cause="`) ||
				!strings.Contains(log, cause) {
				t.Errorf("want one warning with the cause %q, got:\n%s", cause, log)
			}
		})
	}
}

func TestChangingHealthCheckFailureIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int64
		r := newFixture(t, `routes: {r: {upstreams: ["http://up"], health: {path: /up, interval: 5s}}}`,
			hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if n := checks.Add(1); n < 18 {
					w.WriteHeader(500 + int(n%5))
				}
			})})
		time.Sleep(100 * time.Second)
		if log := r.log.String(); strings.Count(log, "well=false") != 2 || strings.Count(log, "well=true") != 1 {
			t.Errorf("want two warnings in 85 s, and the recovery, got:\n%s", log)
		}
	})
}
