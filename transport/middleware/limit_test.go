package middleware_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// A Met is one limit that applies to a request.

// from returns a request from peer with header lines such as "Name: value".
func from(peer string, lines ...string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/", http.NoBody)
	r.RemoteAddr = peer
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	return r
}

func respond(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func TestKeyFuncs(t *testing.T) {
	const chain = "X-Forwarded-For: 198.51.100.6, 192.0.2.9, 10.0.0.2"
	direct, proxied := middleware.ByIP(), middleware.ByIP("10.0.0.0/8", "127.0.0.1")
	custom, err := middleware.IPConfig{TrustedProxies: []string{"::ffff:10.0.0.1"}, Header: "x-real-ip", IPv6Bits: 48}.KeyFunc()
	if err != nil {
		t.Fatal(err)
	}
	unix := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.UnixAddr{})
	for name, c := range map[string]struct {
		key  middleware.KeyFunc
		r    *http.Request
		want string
	}{
		"forged header":   {direct, from("192.0.2.1:1", chain), "192.0.2.1"},
		"no port":         {direct, from("192.0.2.1"), "192.0.2.1"},
		"mapped IPv4":     {direct, from("[::ffff:192.0.2.1]:1"), "192.0.2.1"},
		"IPv6":            {direct, from("[2001:db8:1:2:3::4]:1"), "2001:db8:1:2::"},
		"two proxies":     {proxied, from("10.0.0.1:1", chain), "192.0.2.9"},
		"bypassed proxy":  {proxied, from("192.0.2.1:1", chain), "192.0.2.1"},
		"Unix socket":     {proxied, from("@", chain).WithContext(unix), "192.0.2.9"},
		"unknown network": {proxied, from("pipe", chain), "pipe"},
		"settings":        {custom, from("10.0.0.1:1", chain, "X-Real-Ip: 2001:db8:1:2::4"), "2001:db8:1::"},
		"header":          {middleware.ByHashedHeader("x-key", direct), from("192.0.2.1:1", "X-Key: a", "X-Key: b"), middleware.HashValue("a")},
		"host":            {middleware.ByHashedHeader("host", direct), from("192.0.2.1:1"), middleware.HashValue("example.com")},
		"empty header":    {middleware.ByHashedHeader("X-Key", direct), from("192.0.2.1:1", "X-Key: "), "192.0.2.1"},
		"missing header":  {middleware.ByHashedHeader("X-Key", proxied), from("10.0.0.1:1", chain), "192.0.2.9"},
	} {
		if got, err := c.key(c.r); got != c.want || err != nil {
			t.Errorf("%s: key %q, %v, want %q", name, got, err, c.want)
		}
	}
}

func TestUntrustedProxyWarnsOnce(t *testing.T) {
	var log strings.Builder
	key, _ := middleware.IPConfig{TrustedProxies: []string{"10.0.0.1"}, Log: slog.New(slog.NewTextHandler(&log, nil))}.KeyFunc()
	for _, peer := range []string{"192.0.2.1:1", "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"} {
		key(from(peer, "X-Forwarded-For: 192.0.2.9"))
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "peer=10.0.0.2") {
		t.Errorf("log %q, want one warning about 10.0.0.2", got)
	}
}

func TestKeyFuncsRejectBadArguments(t *testing.T) {
	ip := middleware.ByIP()
	for want, call := range map[string]func(){
		"10.0.0.0/33":    func() { middleware.ByIP("10.0.0.0/33") },
		"X-Key:":         func() { middleware.ByHashedHeader("X-Key:", ip) },
		"IPv6Bits":       func() { _, err := middleware.IPConfig{IPv6Bits: 129}.KeyFunc(); panic(err) },
		"TrustedProxies": func() { _, err := middleware.IPConfig{Header: "Forwarded"}.KeyFunc(); panic(err) },
	} {
		func() {
			defer func() {
				if err, _ := recover().(error); !errors.Is(err, middleware.ErrConfig) || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want ErrConfig with %q", err, want)
				}
			}()
			call()
		}()
	}
}

// Instances share the limit of an address, and a Limiter of the same name resets it.
func TestLimitIsSharedAndReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := noriatest.StartN(t, 2)
		hourly := func(f *noria.Fleet, name string, key middleware.KeyFunc) http.Handler {
			limit, err := middleware.HTTP(middleware.Config{Checker: f}, middleware.PerKey(name, bucket.MustParseLimit("1/h"), key))
			if err != nil {
				t.Fatal(err)
			}
			return limit(served)
		}
		expect := func(f *noria.Fleet, peer string, want int) {
			t.Helper()
			if got := respond(hourly(f, "web", middleware.ByIP()), from(peer)).Code; got != want {
				t.Errorf("%s gets %d, want %d", peer, got, want)
			}
		}
		expect(nodes[0], "192.0.2.1:1", 200)
		expect(nodes[1], "192.0.2.1:2", 429)
		expect(nodes[1], "192.0.2.2:1", 200)
		if err := nodes[1].NamedLimiter("web", "1/h").Reset(t.Context(), "192.0.2.1"); err != nil {
			t.Fatal(err)
		}
		expect(nodes[1], "192.0.2.1:3", 200)
		expect(nodes[0], "192.0.2.2:1", 429)

		unknown := func(*http.Request) (string, error) { return "", middleware.ErrCaller }
		if got := respond(hourly(nodes[0], "user", unknown), from("")).Code; got != 401 {
			t.Errorf("an unknown caller gets %d, want 401", got)
		}
		unnamed, _ := nodes[0].NewLimiter(limiter.Config{Limit: bucket.MustParseLimit("1/h")})
		hashed := strings.Repeat("k", 300)
		if !unnamed.Allow(t.Context(), hashed) || unnamed.Reset(t.Context(), hashed) != nil || !unnamed.Allow(t.Context(), hashed) {
			t.Error("Reset does not refill a long key of an unnamed Limiter")
		}
	})
}

// decisions is a Checker with a fixed decision for each key.
type decisions map[string]bucket.Decision

func (d decisions) CheckAll(_ context.Context, rs []bucket.Request) (all bucket.Decisions, _ error) {
	for _, r := range rs {
		all = append(all, d[r.Key])
	}
	return all, nil
}

// noDecisions is a faulty Checker that returns neither decisions nor an error.
type noDecisions struct{}

func (noDecisions) CheckAll(context.Context, []bucket.Request) (bucket.Decisions, error) {
	return nil, nil
}

func TestMissingDecisionDoesNotAdmit(t *testing.T) {
	limit, err := middleware.HTTP(middleware.Config{Checker: noDecisions{}}, func(*http.Request) ([]middleware.Met, error) {
		return []middleware.Met{middleware.One("user", bucket.MustParseLimit("1/s"), "ann")}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	limit(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if w.Code != http.StatusInternalServerError {
		t.Errorf("the status is %d, want 500", w.Code)
	}
}

// Nested middleware sends the same headers as one middleware with all the limits.
func TestNestedHeaders(t *testing.T) {
	checker := decisions{
		"loose":    {Allowed: true, Remaining: 98, ResetAfter: 2e9},
		"tight":    {Allowed: true, Remaining: 0, ResetAfter: 9e9},
		"quota":    {Allowed: true, Remaining: 5, ResetAfter: bucket.Never},
		"degraded": {Allowed: true, Degraded: true},
		"shadow":   {RetryAfter: 1e9},
		"denied":   {Remaining: 1, RetryAfter: 3e9, ResetAfter: 7e9},
		"lost":     {Degraded: true, RetryAfter: 1e9},
	}
	layer := func(next http.Handler, names ...string) http.Handler {
		limit, _ := middleware.HTTP(middleware.Config{Checker: checker}, func(*http.Request) (met []middleware.Met, _ error) {
			for _, name := range names {
				r := bucket.Request{Key: name, Limit: bucket.Limit{Burst: 100 + checker[name].Remaining}, Cost: 2}
				met = append(met, middleware.Met{Name: name, Request: r, Shadow: name == "shadow"})
			}
			return met, nil
		})
		return limit(next)
	}
	for _, outer := range []string{"loose", "tight", "quota", "degraded", "shadow"} {
		for inner := range checker {
			got, want := respond(layer(layer(served, inner), outer), from("")), respond(layer(served, outer, inner), from(""))
			if outer == "shadow" && want.Code != 200 {
				want.Header().Set("X-Ratelimit-Shadow", outer) // one middleware skips shadow limits after a denial
			}
			if diff := cmp.Diff(want.Header(), got.Header()); diff != "" {
				t.Errorf("%s around %s (-want +got):\n%s", outer, inner, diff)
			}
		}
	}
	deep := layer(served, "tight")
	for range 20 {
		deep = layer(deep, "loose")
	}
	if got := respond(deep, from("")).Header().Get("Ratelimit"); strings.Count(got, ";r=") > 10 || !strings.Contains(got, "tight") {
		t.Errorf("21 layers list %s, want at most ten limits with the tightest", got)
	}
}
