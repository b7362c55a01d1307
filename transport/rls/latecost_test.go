package rls_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/rls"
)

const budgets = "domain: d\ndescriptors:\n- {key: user, rate_limit: {unit: day, requests_per_unit: 10}}\n- {key: all, rate_limit: {unit: day, requests_per_unit: 100}}\n" +
	"- {key: quota, quota_mode: true, rate_limit: {unit: day, requests_per_unit: 10}}\n"

func withCostTiming(t *testing.T, when string) context.Context {
	return metadata.AppendToOutgoingContext(t.Context(), rls.CostsHeader, when)
}

// Costs sent after the response count, for each gateway's style of admission check. At 6 each under
// 10/day, the third request is denied.
func TestLateCosts(t *testing.T) {
	cases := map[string]struct {
		before, after *ratelimitpb.RateLimitRequest
		when          string // value of CostsHeader, sent with the cost
		want          int    // number of requests that begin
	}{
		"Envoy Gateway with a request cost of 0": {req(withHits(0, desc("user=1"))), req(withHits(6, desc("user=1"))), "", 2},
		"Envoy Gateway without one":              {req(desc("user=2")), req(withHits(6, desc("user=2"))), "", 2},
		"several limits": {
			req(withHits(0, desc("user=3")), withHits(0, desc("all=3"))),
			req(withHits(6, desc("user=3")), withHits(6, desc("all=3"))), "", 2,
		},
		"one of several costs, the others 0": {
			req(withHits(0, desc("user=4")), withHits(0, desc("all=4"))),
			req(withHits(6, desc("user=4")), withHits(0, desc("all=4"))), "", 2,
		},
		"a quota of Envoy AI Gateway":              {req(desc("quota=5")), req(withHits(6, desc("quota=5"))), "", 2},
		"a cost above the whole limit":             {req(withHits(0, desc("user=6"))), req(withHits(60, desc("user=6"))), "", 1},
		"an addend of the request, and the header": {req(withHits(0, desc("user=7"))), hits(6, desc("user=7")), "after", 2},
		// looks like an admission check
		"an addend of the request, without the header": {req(withHits(0, desc("user=8"))), hits(6, desc("user=8")), "", 10},
	}
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b")
		// Envoy may send the two requests to different nodes
		checker, charger := newFixture(t, nodes.Node("a"), budgets), newFixture(t, nodes.Node("b"), budgets)
		for name, c := range cases {
			began := 0
			for range 10 {
				if checker.call(c.before).GetOverallCode() != ratelimitpb.RateLimitResponse_OK {
					continue
				}
				began++
				ctx := t.Context()
				if c.when != "" {
					ctx = withCostTiming(t, c.when)
				}
				if _, err := charger.client.ShouldRateLimit(ctx, c.after); err != nil {
					t.Fatal(err)
				}
			}
			if began != c.want {
				t.Errorf("%s: %d began, want %d", name, began, c.want)
			}
		}
	})
}

// An incurred cost is charged in full, and requests are denied until the overdraft is repaid.
func TestLateCostOverdraws(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *fixture) {
		r.run([]step{
			{req: req(withHits(8, desc("user=1")), withHits(8, desc("all=1"))), want: "OK: OK 10/MINUTE left 2 | OK 100/MINUTE left 92"},
			{
				req:  req(withHits(8, desc("user=1")), withHits(8, desc("all=1"))),
				want: "OVER: OVER 10/MINUTE left 0 | OK 100/MINUTE left 84",
			},
			{req: req(withHits(0, desc("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
		})
		s := r.call(req(withHits(0, desc("user=1")))).GetStatuses()[0]
		// 6 tokens are owed, and one has to be there
		if got, want := s.GetDurationUntilReset().AsDuration(), 7*time.Minute/10; got != want {
			t.Errorf("after 16 of 10 the next may come after %s, want %s", got, want)
		}
		r.run([]step{
			{sleep: 7*time.Minute/10 - time.Second},
			{req: req(withHits(0, desc("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
			{sleep: time.Second},
			{req: req(withHits(0, desc("user=1"))), want: "OK: OK 10/MINUTE left 1"},
		})
	})
}

// A client that is charged for denied requests is admitted once it honors the last wait.
func TestLateRetries(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *fixture) {
		q, wait := req(withHits(6, desc("user=1"))), time.Duration(0)
		for range 20 {
			wait = r.call(q).GetStatuses()[0].GetDurationUntilReset().AsDuration()
		}
		if want := 16 * time.Minute / 10; wait != want { // a burst is owed, and 6 tokens have to be there
			t.Errorf("after 20 costs of 6 under 10 the next may come after %s, want %s", wait, want)
		}
		r.run([]step{{sleep: wait}, {req: q, want: "OK: OK 10/MINUTE left 0"}})
	})
}

// Declared late costs may overdraw ten bursts. Inferred ones may overdraw only one, since they may
// belong to denied requests.
func TestConcurrentLateCosts(t *testing.T) {
	for when, owed := range map[string]int{"": 10, "200": 90, "after": 90} {
		inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *fixture) {
			ctx, last := t.Context(), (*ratelimitpb.RateLimitResponse)(nil)
			if when != "" {
				ctx = withCostTiming(t, when)
			}
			for range 50 { // they all begin while there is a token
				m, err := r.client.ShouldRateLimit(ctx, req(withHits(2, desc("user=1"))))
				if err != nil {
					t.Fatal(err)
				}
				last = m
			}
			want := time.Duration(owed+2) * time.Minute / 10
			if got := last.GetStatuses()[0].GetDurationUntilReset().AsDuration(); got != want {
				t.Errorf("%q: after 50 costs of 2 under 10 the next of 2 may come after %s, want %s", when, got, want)
			}
			r.run([]step{
				{sleep: want - 2*time.Second},
				{req: req(withHits(0, desc("user=1"))), want: "OK: OK 10/MINUTE left 1"},
				{sleep: 2 * time.Second},
				{req: req(withHits(0, desc("user=1"))), want: "OK: OK 10/MINUTE left 2"},
			})
		})
	}
}

// An admission check sent with "after" counts as 1. Denied clients repeat it, so it may overdraw
// only one burst.
func TestAdmissionChecksMarkedLate(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *fixture) {
		for range 100 {
			if _, err := r.client.ShouldRateLimit(withCostTiming(t, "after"), req(desc("user=1"))); err != nil {
				t.Fatal(err)
			}
		}
		r.run([]step{
			{sleep: 11*time.Minute/10 - time.Second},
			{req: req(withHits(0, desc("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
			{sleep: time.Second},
			{req: req(withHits(0, desc("user=1"))), want: "OK: OK 10/MINUTE left 1"},
		})
	})
}

// Each limit is charged exactly once, even if the holder applies a timed-out check and then its
// refund and charge.
func TestLateCostOnSlowNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b", "c")
		r := newFixture(t, nodes.Node("a"), budgets)
		for i := range 16 { // some for each node
			costs := func(hits uint64) *ratelimitpb.RateLimitRequest {
				user, all := withHits(hits, desc(fmt.Sprintf("user=%d", i))), withHits(hits, desc(fmt.Sprintf("all=%d", i)))
				if i%2 == 0 {
					return req(user)
				}
				return req(user, all)
			}
			nodes.Net.SetLatency(400 * time.Millisecond)
			r.call(costs(6))
			nodes.Net.SetLatency(time.Millisecond)
			time.Sleep(5 * time.Second)
			for _, s := range r.call(costs(0)).GetStatuses() {
				if got, want := s.GetLimitRemaining(), s.GetCurrentLimit().GetRequestsPerUnit()-6; got != want {
					t.Errorf("%d: %d are left after a cost of 6, want %d", i, got, want)
				}
			}
		}
	})
}

func TestLateCostSurvivesDisconnect(t *testing.T) {
	inBubble(t, budgets, func(t *testing.T, r *fixture) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.ShouldRateLimit(ctx, req(withHits(60, desc("user=1")))); err != nil {
			t.Fatal(err)
		}
		r.run([]step{{req: req(withHits(0, desc("user=1"))), want: "OVER: OVER 10/DAY left 0"}})
	})
}

func TestConfigCostsIsDefaultTiming(t *testing.T) {
	for when, want := range map[string]int{"": 0, "before": 3, "after": 0} {
		buckets, err := store.New(store.Config{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := rls.New(rls.Config{Limiter: localLimiter{buckets: buckets}, Rules: rules(t, budgets), Costs: when})
		if err != nil {
			t.Fatal(err)
		}
		var m *ratelimitpb.RateLimitResponse
		for range 2 {
			if m, err = s.ShouldRateLimit(t.Context(), req(withHits(7, desc("user=1")))); err != nil {
				t.Fatal(err)
			}
		}
		if got := int(m.GetStatuses()[0].GetLimitRemaining()); got != want {
			t.Errorf("%q: %d are left after two costs of 7 under 10, want %d", when, got, want)
		}
	}
	if _, err := rls.New(rls.Config{Limiter: localLimiter{}, Costs: "later"}); !errors.Is(err, rls.ErrConfig) {
		t.Errorf("invalid timing: %v, want ErrConfig", err)
	}
}

// With "before", a denied request costs nothing.
func TestCostsBefore(t *testing.T) {
	testtier.SkipUnderRace(t)
	inBubble(t, budgets, func(t *testing.T, r *fixture) {
		for when, want := range map[string]string{"before": "OVER: OVER 10/DAY left 10", "after": "OVER: OVER 10/DAY left 0"} {
			m, err := r.client.ShouldRateLimit(withCostTiming(t, when), req(withHits(11, desc("user="+when))))
			if err != nil || summarize(m) != want {
				t.Errorf("%s: %s, %v, want %s", when, summarize(m), err, want)
			}
			body := fmt.Sprintf(`{"domain":"d","descriptors":[{"hitsAddend":11,"entries":[{"key":"user","value":"json %s"}]}]}`, when)
			q := httptest.NewRequest(http.MethodPost, rls.Path, bytes.NewBufferString(body))
			q.Header.Set(rls.CostsHeader, when)
			w := httptest.NewRecorder()
			r.ServeHTTP(w, q)
			if left := strings.Contains(w.Body.String(), `"limitRemaining"`); w.Code != http.StatusTooManyRequests ||
				left != (when == "before") {
				t.Errorf("POST /json, %s: %d %s", when, w.Code, w.Body)
			}
		}
		if _, err := r.client.ShouldRateLimit(withCostTiming(t, "later"), req(desc("user=1"))); err == nil ||
			!strings.Contains(err.Error(), "expected before, after, or Envoy's value") {
			t.Errorf("invalid timing: %v", err)
		}
	})
}

// The status code distinguishes early costs, late costs and denied requests.
func TestCostsByStatus(t *testing.T) {
	testtier.SkipUnderRace(t)
	inBubble(t, budgets, func(t *testing.T, r *fixture) {
		for _, c := range []struct {
			code string
			hits uint64
			want string
		}{
			{"0", 11, "OVER: OVER 10/DAY left 10"},
			{"0", 5, "OK: OK 10/DAY left 5"},
			{"200", 4, "OK: OK 10/DAY left 1"},
			{"0", 5, "OVER: OVER 10/DAY left 1"},
			{"429", 4, "OK: OK"},
			{"0", 1, "OK: OK 10/DAY left 0"},
			{"503", 4, "OVER: OVER 10/DAY left 0"},
			{"0:", 1, "OVER: OVER 10/DAY left 0"},
			{"200:request_rate_limited", 4, "OK: OK"}, // how gRPC clients are denied
			{"503:rate_limiter_error", 4, "OK: OK"},
			{"0:downstream_remote_disconnect", 4, "OVER: OVER 10/DAY left 0"},
			{"503:overload", 4, "OVER: OVER 10/DAY left 0"},
			{"429:via_upstream", 4, "OVER: OVER 10/DAY left 0"},
		} {
			m, err := r.client.ShouldRateLimit(withCostTiming(t, c.code), req(withHits(c.hits, desc("user=1"))))
			if err != nil || summarize(m) != c.want {
				t.Errorf("%d hits with status %s: %s, %v, want %s", c.hits, c.code, summarize(m), err, c.want)
			}
		}
	})
}
