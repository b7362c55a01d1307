package main

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// results.md and the README's table have the figures of results.json.
func TestPagesHaveTheResults(t *testing.T) {
	const readme = "../../README.md"
	rs, err := readResults("results.json")
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		if err := errors.Join(rs.write("results.md"), rs.writeHeadline(readme)); err != nil {
			t.Fatal(err)
		}
	}
	withHeadline, err := rs.withHeadline(readme)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string][]byte{readme: withHeadline, "results.md": rs.markdown()} {
		got, err := os.ReadFile(path)
		if diff := cmp.Diff(string(got), string(want)); err != nil || diff != "" {
			t.Errorf("%s: %v (-got +want; -update rewrites it):\n%s", path, err, diff)
		}
	}
}

// sampleUsers adds results of users, in which Noria is ahead of Redis at 3 nodes and behind it at 10.
func sampleUsers(rs *results) {
	for _, n := range []int{3, 10} {
		for setup, cpu := range map[string]float64{unlimited: 50, embedded: 50 + 30*float64(n), scripted: 200, proxied: 600} {
			for _, j := range userJobs(noLimit, oneLimit, threeLimits) {
				f := cpu + 10*float64(len(j.rules()))
				rs.Remotes = append(rs.Remotes, &remote{
					remoteCase: remoteCase{usersWay(setup, n), j.name(), userCallers}, Asked: 1000, Refused: int64(n / 10), Degraded: int64(n / 5),
					PerSecond: samples{1e7 / f}, P50: samples{f}, P99: samples{9 * f}, CPU: samples{f - 1, f, f + 2},
				})
			}
		}
	}
}

// A quick run measures every setup with real processes, and writes the headline into a page.
func TestQuickUsers(t *testing.T) {
	redis, err := exec.LookPath("redis-server")
	if err != nil {
		t.Skip("there is no redis-server")
	}
	out, readme := filepath.Join(t.TempDir(), "results.md"), filepath.Join(t.TempDir(), "README.md")
	if err := os.WriteFile(readme, []byte("above\n"+headlineBegin+"old\n"+headlineEnd+"below\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	if got := command(t.Context(), []string{"-quick", "-only", "Users", "-redis", redis, "-out", out, "-readme", readme}, nil, nil, &stderr); got != 0 {
		t.Fatalf("exit status %d, want 0; stderr:\n%s", got, &stderr)
	}
	rs, err := readResults(options{out: out}.beside())
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rs.Remotes {
		if r.Asked == 0 || r.Failed*2 > r.Asked {
			t.Errorf("%s, %s: %d requests, %d failed, the first with %q", r.Who, r.Load, r.Asked, r.Failed, r.Failure)
		}
	}
	page, err := os.ReadFile(readme)
	if want := "above\n" + headlineBegin + string(rs.headline()) + headlineEnd + "below\n"; err != nil || string(page) != want {
		t.Errorf("the page has %q, %v; want %q", page, err, want)
	}
	summary := rs.usersSummary()
	if missing := bytes.Count(summary, []byte("–")); len(rs.Skipped) > 0 || missing > 0 {
		t.Errorf("not measured: %q. No figure may be missing:\n%s", rs.Skipped, summary)
	}
}

// A request's latency counts from the time at which it was due, also if all callers were busy then.
func TestLatencyCountsFromDueTime(t *testing.T) {
	j := job{Load: oneLimit, Callers: 1, Of: 2, Rate: 20_000}
	cs := newCallers(j, func(int, limit) ask {
		return func(context.Context, string) (bool, error) {
			<-time.After(time.Millisecond)
			return true, nil
		}
	}, []string{key(1)})
	if err := cs.arrive(t.Context(), j, 20*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	l := cs.sum()
	if l.Asked < 170 || l.Asked > 230 { // the times come from a fixed seed
		t.Errorf("%d requests, want some 200: the share of one of two callers", l.Asked)
	}
	// The 85th request was due within 20 ms, and cannot have been answered before 85 ms.
	if p50 := time.Duration(l.Latency.ValueAtQuantile(50)); p50 < 60*time.Millisecond {
		t.Errorf("p50 is %v, want the wait for the earlier requests in it", p50)
	}
}

// The script charges all limits of a request or none.
func TestScriptChargesAllOrNone(t *testing.T) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		t.Skip("there is no redis-server")
	}
	s, err := startRedis(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.end()
	two := alone(limit{every: time.Hour, burst: 2})
	both, first := gcraAsk(s.client, append(two, rule{limit{every: time.Hour, burst: 1}, strings.ToUpper})), gcraAsk(s.client, two)
	for i, c := range []struct {
		ask  ask
		want bool
	}{{both, true}, {both, false}, {first, true}, {first, false}} {
		if got, err := c.ask(t.Context(), "key"); err != nil || got != c.want {
			t.Errorf("request %d is allowed: %v, %v; want %v", i, got, err, c.want)
		}
	}
}

// Answers of the gateway that refuse a user, or that lack the decision of a holder, are counted.
func TestProxyAnswersAreCounted(t *testing.T) {
	for _, c := range []struct {
		status            int
		header            string
		refused, degraded int64
	}{
		{http.StatusOK, `"user";r=9;t=1, "address";r=9;t=1, "tenant";r=9;t=1`, 0, 0},
		{http.StatusOK, `"user";r=9;t=1, "tenant";r=9;t=1`, 0, 1},
		{http.StatusTooManyRequests, `"user";r=0;t=1`, 1, 0},
		{http.StatusServiceUnavailable, "", 1, 1},
		{http.StatusBadGateway, "", 1, 0},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("RateLimit", c.header)
			w.WriteHeader(c.status)
		}))
		var got caller
		got.count(proxyAsk(s.Client(), s.Listener.Addr().String(), 3)(t.Context(), key(1)))
		s.Close()
		if got.Refused != c.refused || got.Degraded != c.degraded {
			t.Errorf("%d, %s: %d refused and %d degraded, want %d and %d", c.status, c.header, got.Refused, got.Degraded, c.refused, c.degraded)
		}
	}
}
