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
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/rls"
)

const budgets = "domain: d\ndescriptors:\n- {key: user, rate_limit: {unit: day, requests_per_unit: 10}}\n- {key: all, rate_limit: {unit: day, requests_per_unit: 100}}\n" +
	"- {key: quota, quota_mode: true, rate_limit: {unit: day, requests_per_unit: 10}}\n"

// as returns a context in which a client declares the timing of its costs.
func as(t *testing.T, when string) context.Context {
	return metadata.AppendToOutgoingContext(t.Context(), rls.CostsHeader, when)
}

// A cost that is known only after the answer counts against the limit. If requests cost 6 each and the limit is 10 a
// day, a third request is denied. This holds at every node, and for each way in which gateways ask for permission.
func TestLateCosts(t *testing.T) {
	cases := map[string]struct {
		before, after *ratelimitpb.RateLimitRequest
		when          string // value of CostsHeader, sent with the cost
		want          int    // number of requests that begin
	}{
		"Envoy Gateway with a request cost of 0":   {ask(own(0, of("user=1"))), ask(own(6, of("user=1"))), "", 2},
		"Envoy Gateway without one":                {ask(of("user=2")), ask(own(6, of("user=2"))), "", 2},
		"several limits":                           {ask(own(0, of("user=3")), own(0, of("all=3"))), ask(own(6, of("user=3")), own(6, of("all=3"))), "", 2},
		"one of several costs, the others 0":       {ask(own(0, of("user=4")), own(0, of("all=4"))), ask(own(6, of("user=4")), own(0, of("all=4"))), "", 2},
		"a quota of Envoy AI Gateway":              {ask(of("quota=5")), ask(own(6, of("quota=5"))), "", 2},
		"a cost above the whole limit":             {ask(own(0, of("user=6"))), ask(own(60, of("user=6"))), "", 1},
		"an addend of the request, and a word":     {ask(own(0, of("user=7"))), hits(6, of("user=7")), "after", 2},
		"an addend of the request, without a word": {ask(own(0, of("user=8"))), hits(6, of("user=8")), "", 10}, // such a cost looks like a request for permission
	}
	bubble.Test(t, func(t *testing.T) {
		fleet := clustertest.Start(t, "a", "b")
		asked, told := newRig(t, fleet.Node("a"), budgets), newRig(t, fleet.Node("b"), budgets) // Envoy may send the two requests to different nodes
		for name, c := range cases {
			began := 0
			for range 10 {
				if asked.full(c.before).GetOverallCode() != ratelimitpb.RateLimitResponse_OK {
					continue
				}
				began++
				ctx := t.Context()
				if c.when != "" {
					ctx = as(t, c.when)
				}
				if _, err := told.client.ShouldRateLimit(ctx, c.after); err != nil {
					t.Fatal(err)
				}
			}
			if began != c.want {
				t.Errorf("%s: %d began, want %d", name, began, c.want)
			}
		}
	})
}

// A cost that was already incurred is charged in full to each limit, even if the limit has too few tokens. The next
// requests are denied until the debt is repaid.
func TestLateDebt(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *rig) {
		r.run([]step{
			{ask: ask(own(8, of("user=1")), own(8, of("all=1"))), want: "OK: OK 10/MINUTE left 2 | OK 100/MINUTE left 92"},
			{ask: ask(own(8, of("user=1")), own(8, of("all=1"))), want: "OVER: OVER 10/MINUTE left 0 | OK 100/MINUTE left 84"},
			{ask: ask(own(0, of("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
		})
		s := r.full(ask(own(0, of("user=1")))).GetStatuses()[0]
		if got, want := s.GetDurationUntilReset().AsDuration(), 7*time.Minute/10; got != want { // 6 tokens are owed, and one has to be there
			t.Errorf("after 16 of 10 the next may come after %s, want %s", got, want)
		}
		r.run([]step{
			{sleep: 7*time.Minute/10 - time.Second},
			{ask: ask(own(0, of("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
			{sleep: time.Second},
			{ask: ask(own(0, of("user=1"))), want: "OK: OK 10/MINUTE left 1"},
		})
	})
}

// Some clients are also charged for denied requests. Such a client is eventually admitted if it waits as long as the
// last answer requires.
func TestLateRetries(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *rig) {
		q, wait := ask(own(6, of("user=1"))), time.Duration(0)
		for range 20 {
			wait = r.full(q).GetStatuses()[0].GetDurationUntilReset().AsDuration()
		}
		if want := 16 * time.Minute / 10; wait != want { // a burst is owed, and 6 tokens have to be there
			t.Errorf("after 20 costs of 6 under 10 the next may come after %s, want %s", wait, want)
		}
		r.run([]step{{sleep: wait}, {ask: q, want: "OK: OK 10/MINUTE left 0"}})
	})
}

// If the client declares that costs come after the answer, the costs of concurrent requests are repaid in full, up to
// ten bursts. The wait in the answer includes the time to repay them. If the timing is only guessed, the debt is at
// most one burst, because the costs may be those of denied requests.
func TestLateCostsTogether(t *testing.T) {
	for when, owed := range map[string]int{"": 10, "200": 90, "after": 90} {
		inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *rig) {
			ctx, last := t.Context(), (*ratelimitpb.RateLimitResponse)(nil)
			if when != "" {
				ctx = as(t, when)
			}
			for range 50 { // they all begin while there is a token
				m, err := r.client.ShouldRateLimit(ctx, ask(own(2, of("user=1"))))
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
				{ask: ask(own(0, of("user=1"))), want: "OK: OK 10/MINUTE left 1"},
				{sleep: 2 * time.Second},
				{ask: ask(own(0, of("user=1"))), want: "OK: OK 10/MINUTE left 2"},
			})
		})
	}
}

// A request for permission may come with the same value of CostsHeader as costs. Without hits it counts as 1. Denied
// clients repeat it again and again, so it can create a debt of at most one burst.
func TestLateQuestions(t *testing.T) {
	inBubble(t, strings.ReplaceAll(budgets, "day", "minute"), func(t *testing.T, r *rig) {
		for range 100 {
			if _, err := r.client.ShouldRateLimit(as(t, "after"), ask(of("user=1"))); err != nil {
				t.Fatal(err)
			}
		}
		r.run([]step{
			{sleep: 11*time.Minute/10 - time.Second},
			{ask: ask(own(0, of("user=1"))), want: "OVER: OVER 10/MINUTE left 0"},
			{sleep: time.Second},
			{ask: ask(own(0, of("user=1"))), want: "OK: OK 10/MINUTE left 1"},
		})
	})
}

// A cost is charged exactly once to each of its limits. This holds even if a holder takes the cost only after the
// node has stopped waiting, and then gets requests to give the cost back and to charge it.
func TestLateCostOnSlowNetwork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		fleet := clustertest.Start(t, "a", "b", "c")
		r := newRig(t, fleet.Node("a"), budgets)
		for i := range 16 { // some for each node
			costs := func(hits uint64) *ratelimitpb.RateLimitRequest {
				user, all := own(hits, of(fmt.Sprintf("user=%d", i))), own(hits, of(fmt.Sprintf("all=%d", i)))
				if i%2 == 0 {
					return ask(user)
				}
				return ask(user, all)
			}
			fleet.Net.SetLatency(400 * time.Millisecond)
			r.full(costs(6))
			fleet.Net.SetLatency(time.Millisecond)
			time.Sleep(5 * time.Second)
			for _, s := range r.full(costs(0)).GetStatuses() {
				if got, want := s.GetLimitRemaining(), s.GetCurrentLimit().GetRequestsPerUnit()-6; got != want {
					t.Errorf("%d: %d are left after a cost of 6, want %d", i, got, want)
				}
			}
		}
	})
}

// Envoy does not wait for the answer to a cost. The cost is charged even after Envoy has disconnected.
func TestLateHungUp(t *testing.T) {
	inBubble(t, budgets, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.ShouldRateLimit(ctx, ask(own(60, of("user=1")))); err != nil {
			t.Fatal(err)
		}
		r.run([]step{{ask: ask(own(0, of("user=1"))), want: "OVER: OVER 10/DAY left 0"}})
	})
}

// Config.Costs is the default for clients that do not send CostsHeader.
func TestConfigCosts(t *testing.T) {
	for when, want := range map[string]int{"": 0, "before": 3, "after": 0} {
		buckets, err := bucket.NewStore(bucket.StoreConfig{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := rls.New(rls.Config{Limiter: store{buckets}, Rules: rules(t, budgets), Costs: when})
		if err != nil {
			t.Fatal(err)
		}
		var m *ratelimitpb.RateLimitResponse
		for range 2 {
			if m, err = s.ShouldRateLimit(t.Context(), ask(own(7, of("user=1")))); err != nil {
				t.Fatal(err)
			}
		}
		if got := int(m.GetStatuses()[0].GetLimitRemaining()); got != want {
			t.Errorf("%q: %d are left after two costs of 7 under 10, want %d", when, got, want)
		}
	}
	if _, err := rls.New(rls.Config{Limiter: store{}, Costs: "later"}); !errors.Is(err, rls.ErrConfig) {
		t.Errorf("another word: %v, want ErrConfig", err)
	}
}

// A client can declare that costs in descriptors come before the answer. A denied request then costs nothing.
func TestCostsBefore(t *testing.T) {
	testtier.SkipUnderRace(t)
	inBubble(t, budgets, func(t *testing.T, r *rig) {
		for when, want := range map[string]string{"before": "OVER: OVER 10/DAY left 10", "after": "OVER: OVER 10/DAY left 0"} {
			m, err := r.client.ShouldRateLimit(as(t, when), ask(own(11, of("user="+when))))
			if err != nil || short(m) != want {
				t.Errorf("%s: %s, %v, want %s", when, short(m), err, want)
			}
			body := fmt.Sprintf(`{"domain":"d","descriptors":[{"hitsAddend":11,"entries":[{"key":"user","value":"json %s"}]}]}`, when)
			q := httptest.NewRequest(http.MethodPost, rls.Path, bytes.NewBufferString(body))
			q.Header.Set(rls.CostsHeader, when)
			w := httptest.NewRecorder()
			r.ServeHTTP(w, q)
			if left := strings.Contains(w.Body.String(), `"limitRemaining"`); w.Code != http.StatusTooManyRequests || left != (when == "before") {
				t.Errorf("POST /json, %s: %d %s", when, w.Code, w.Body)
			}
		}
		if _, err := r.client.ShouldRateLimit(as(t, "later"), ask(of("user=1"))); err == nil || !strings.Contains(err.Error(), "expected before, after, or Envoy's value") {
			t.Errorf("another word: %v", err)
		}
	})
}

// Envoy can send the status code of the answer. It distinguishes all cases: a weight before the answer, a cost after
// it, and a denied request.
func TestCostsByStatus(t *testing.T) {
	testtier.SkipUnderRace(t)
	inBubble(t, budgets, func(t *testing.T, r *rig) {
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
			{"200:request_rate_limited", 4, "OK: OK"}, // the answer to denied clients of gRPC
			{"503:rate_limiter_error", 4, "OK: OK"},
			{"0:downstream_remote_disconnect", 4, "OVER: OVER 10/DAY left 0"},
			{"503:overload", 4, "OVER: OVER 10/DAY left 0"},
			{"429:via_upstream", 4, "OVER: OVER 10/DAY left 0"},
		} {
			m, err := r.client.ShouldRateLimit(as(t, c.code), ask(own(c.hits, of("user=1"))))
			if err != nil || short(m) != c.want {
				t.Errorf("%d hits with status %s: %s, %v, want %s", c.hits, c.code, short(m), err, c.want)
			}
		}
	})
}
