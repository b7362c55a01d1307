package rls_test

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/google/go-cmp/cmp"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/rls"
)

// inBubble runs test against one node in a synctest bubble.
func inBubble(t *testing.T, rules string, test func(t *testing.T, r *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newFixture(t, clustertest.Start(t, "a").Node("a"), rules))
	})
}

func (r *fixture) call(q *ratelimitpb.RateLimitRequest) *ratelimitpb.RateLimitResponse {
	r.t.Helper()
	m, err := r.client.ShouldRateLimit(r.t.Context(), q)
	if err != nil {
		r.t.Fatal(err)
	}
	return m
}

func headers(m *ratelimitpb.RateLimitResponse) string {
	var all []string
	for _, h := range m.GetResponseHeadersToAdd() {
		all = append(all, h.GetKey()+": "+h.GetValue())
	}
	return strings.Join(all, "\n")
}

const metered = `
domain: d
descriptors:
  - {key: user, rate_limit: {name: per user, unit: minute, requests_per_unit: 6}}
  - {key: all, rate_limit: {unit: hour, requests_per_unit: 100}}
  - {key: none, rate_limit: {unit: hour, requests_per_unit: 0}}
  - {key: soft, shadow_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}
`

func TestHeaders(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		for _, c := range []struct {
			req  *ratelimitpb.RateLimitRequest
			want string
		}{
			{
				hits(6, desc("user=1"), desc("all=1"), desc("soft=1")),
				"RateLimit-Policy: \"per user\";q=6;w=60, \"d.all\";q=100;w=3600\nRateLimit: \"per user\";r=0;t=60, \"d.all\";r=94;t=216\n" +
					"RateLimit-Limit: 6\nRateLimit-Remaining: 0\nRateLimit-Reset: 60",
			},
			{
				req(desc("user=1"), desc("all=1")),
				"RateLimit-Policy: \"per user\";q=6;w=60, \"d.all\";q=100;w=3600\nRateLimit: \"per user\";r=0;t=10, \"d.all\";r=94;t=216\n" +
					"RateLimit-Limit: 6\nRateLimit-Remaining: 0\nRateLimit-Reset: 60\nX-RateLimit-Type: per user\nRetry-After: 10",
			},
			{
				req(desc("none=1")),
				"RateLimit-Policy: \"d.none\";q=0\nRateLimit: \"d.none\";r=0\nRateLimit-Limit: 0\nRateLimit-Remaining: 0\nRateLimit-Reset: 0\n" +
					"X-RateLimit-Type: d.none\nRetry-After: 86400",
			},
			{req(desc("soft=1"), desc("x=1")), ""},
		} {
			if diff := cmp.Diff(c.want, headers(r.call(c.req))); diff != "" {
				t.Errorf("headers of %v (-want +got):\n%s", c.req, diff)
			}
		}
	})
}

// duration_until_reset is the time until the bucket is full or, after a denial, until a retry may succeed.
func TestReset(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		if got := r.call(hits(3, desc("user=1"))).GetStatuses()[0].GetDurationUntilReset().AsDuration(); got != 30*time.Second {
			t.Errorf("half of a minute's limit is back after %s", got)
		}
		if got := r.call(hits(6, desc("user=1"))).GetStatuses()[0].GetDurationUntilReset().AsDuration(); got != 30*time.Second {
			t.Errorf("a denied request may come back after %s", got)
		}
		if got := r.call(req(desc("none=1"))).GetStatuses()[0].GetDurationUntilReset(); got != nil {
			t.Errorf("a zero limit resets after %v", got)
		}
	})
}

func TestFixedWindowRefillsAtBoundary(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, "domain: d\nalgorithm: fixed_window\ndescriptors:\n- {key: a, rate_limit: {unit: hour, requests_per_unit: 3}}\n",
		func(t *testing.T, r *fixture) {
			next := time.Now().Truncate(time.Hour).Add(time.Hour)
			r.run([]step{
				{req: req(desc("a=1")), want: "OK: OK 3/HOUR left 2"},
				{sleep: 30 * time.Minute},
				{req: hits(2, desc("a=1")), want: "OK: OK 3/HOUR left 0"},
				{req: req(desc("a=1")), want: "OVER: OVER 3/HOUR left 0"},
			})
			got := r.call(req(desc("a=1"))).GetStatuses()[0].GetDurationUntilReset().AsDuration()
			if want := time.Until(next); got < want-time.Second || got > want+time.Second {
				t.Errorf("the hour ends after %s, want %s", got, want)
			}
			time.Sleep(time.Until(next) - time.Minute)
			r.run([]step{{req: req(desc("a=1")), want: "OVER: OVER 3/HOUR left 0"}})
			time.Sleep(2 * time.Minute)
			r.run([]step{{req: req(desc("a=1")), want: "OK: OK 3/HOUR left 2"}})
		})
}

func TestHeaderNames(t *testing.T) {
	for want, names := range map[string]rls.Headers{
		"RateLimit-Policy RateLimit X-RateLimit-Limit X-RateLimit-Remaining X-RateLimit-Reset": {
			Limit: "X-RateLimit-Limit", Remaining: "X-RateLimit-Remaining", Reset: "X-RateLimit-Reset",
		},
		"RateLimit-Policy RateLimit Quota RateLimit-Remaining RateLimit-Reset": {Limit: "Quota"},
		"RateLimit-Limit RateLimit-Remaining RateLimit-Reset":                  {Brief: true},
		"": {Off: true},
	} {
		buckets, err := store.New(store.Config{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := rls.New(rls.Config{Limiter: localLimiter{buckets: buckets}, Rules: rules(t, metered), Headers: names})
		if err != nil {
			t.Fatal(err)
		}
		m, err := s.ShouldRateLimit(t.Context(), req(desc("user=1")))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, h := range m.GetResponseHeadersToAdd() {
			got = append(got, h.GetKey())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v: headers are %q, want %q", names, got, want)
		}
	}
}

func TestHeadersOmitExhaustedQuotaIfAllowed(t *testing.T) {
	const pools = "domain: d\ndescriptors:\n- {key: a, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n" +
		"- {key: b, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 2}}\n"
	inBubble(t, pools, func(t *testing.T, r *fixture) {
		q := req(desc("a=1"), desc("b=1"))
		r.call(q)
		if got := headers(r.call(q)); strings.Contains(got, "d.a") || strings.Contains(got, "Retry-After") ||
			!strings.Contains(got, "d.b") {
			t.Errorf("with one of two used up:\n%s", got)
		}
		if got := headers(r.call(q)); !strings.Contains(got, "d.a") || !strings.Contains(got, "Retry-After") {
			t.Errorf("with both used up:\n%s", got)
		}
	})
}

func TestMetadata(t *testing.T) {
	const quotas = `
domain: d
descriptors:
  - {key: pool, value: small, quota_mode: true, metadata: {cluster: small, hosts: {a: 1}}, rate_limit: {unit: hour, requests_per_unit: 1}}
  - {key: pool, value: large, quota_mode: true, metadata: {cluster: large, hosts: {a: 2, b: 3}, weights: [1, 2]}, rate_limit: {unit: hour, requests_per_unit: 9}}
  - {key: user, rate_limit: {unit: hour, requests_per_unit: 9}}
  - key: backend_name
    descriptors:
      - {key: model_name_override, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 1},
         descriptors: [{key: tenant, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 1}}]}
`
	inBubble(t, quotas, func(t *testing.T, r *fixture) {
		q := req(desc("pool=small"), desc("pool=large"), desc("user=1", "x=y"))
		echoed := map[string]any{
			"domain": "d",
			"descriptors": []any{
				map[string]any{"entries": []any{"pool=small"}},
				map[string]any{"entries": []any{"pool=large"}},
				map[string]any{"entries": []any{"user=1", "x=y"}},
			},
		}
		for i, more := range []map[string]any{
			{
				"quotaModeEnabled": true, "passedBackends": []any{},
				"metadata": map[string]any{"cluster": "small", "hosts": map[string]any{"a": 1.0, "b": 3.0}, "weights": []any{1.0, 2.0}},
			},
			{"quotaModeEnabled": true, "passedBackends": []any{}, "quotaModeViolations": []any{0.0}, "metadata": map[string]any{
				"cluster": "large", "hosts": map[string]any{"a": 2.0, "b": 3.0}, "weights": []any{1.0, 2.0},
			}},
			{"quotaModeEnabled": true, "passedBackends": []any{}, "quotaModeViolations": []any{0.0, 1.0}, "hitsAddend": 9.0},
		} {
			if i == 2 {
				q.HitsAddend = 9
			}
			maps.Copy(more, echoed)
			m := r.call(q)
			if diff := cmp.Diff(more, m.GetDynamicMetadata().AsMap()); diff != "" ||
				(m.GetOverallCode() == ratelimitpb.RateLimitResponse_OK) != (i < 2) {
				t.Errorf("request %d got %s with (-want +got):\n%s", i, summarize(m), diff)
			}
		}
		models := req(desc("backend_name=a", "model_name_override=m"),
			withHits(1, withLimit(5, typepb.RateLimitUnit_DAY, desc("x=y"))), desc("backend_name=b", "model_name_override=m"),
			desc("backend_name=a", "model_name_override=m", "no limit=x"), desc("backend_name=no limit"))
		r.call(req(desc("backend_name=a", "model_name_override=m")))
		got := r.call(models).GetDynamicMetadata().AsMap()
		passed := []any{
			map[string]any{"backend_name": "b", "model_name_override": "m"},
			map[string]any{"backend_name": "no limit", "model_name_override": ""},
		}
		if diff := cmp.Diff(passed, got["passedBackends"]); diff != "" {
			t.Errorf("passedBackends (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(map[string]any{
			"entries": []any{"x=y"}, "hitsAddend": 1.0, "limit": "requests_per_unit:5 unit:DAY",
		}, got["descriptors"].([]any)[1]); diff != "" {
			t.Errorf("a descriptor with a limit of its own (-want +got):\n%s", diff)
		}
		shared := r.call(req(desc("backend_name=a", "model_name_override=m"), desc("backend_name=a", "model_name_override=m", "tenant=t")))
		passed = []any{map[string]any{"backend_name": "a", "model_name_override": "m"}}
		if diff := cmp.Diff(passed, shared.GetDynamicMetadata().AsMap()["passedBackends"]); diff != "" {
			t.Errorf("passedBackends while one of a model's two quotas has room (-want +got):\n%s", diff)
		}
		if m := r.call(inDomain("other", desc("a=1"))); m.GetDynamicMetadata() != nil {
			t.Errorf("an unknown domain has the metadata %v", m.GetDynamicMetadata())
		}
	})
}

func TestJSON(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		for i, c := range []struct {
			method, body string
			status       int
			want         string // part of the body, without spaces
		}{
			{
				"POST", `{"domain":"d","hitsAddend":6,"descriptors":[{"entries":[{"key":"user","value":"1"}]}]}`, 200,
				`"overallCode":"OK","statuses":[{"code":"OK","currentLimit":{"name":"peruser","requestsPerUnit":6,"unit":"MINUTE"},"durationUntilReset":"60s"}]`,
			},
			{
				"POST", `{"domain":"d","hits_addend":1,"descriptors":[{"entries":[{"key":"user","value":"1"}]}]}`, 429,
				`"overallCode":"OVER_LIMIT","statuses":[{"code":"OVER_LIMIT"`,
			},
			{"POST", `{"domain":"","descriptors":[{}]}`, 400, `"detail":"Badrequest:ratelimitdomainmustnotbeempty"`},
			{"POST", `{"domain":"d","descriptor":[{}]}`, 400, `unknownfield`},
			{"POST", `{`, 400, `expectedaRateLimitRequestinJSON`},
			{
				"POST", `{"domain":"d","hitsAddend":2,"descriptors":[{"isNegativeHits":true,"entries":[{"key":"user","value":"1"}]}]}`,
				200, `"limitRemaining":2`,
			},
			{"POST", `{"domain":"` + strings.Repeat("x", 1<<20) + `"}`, 413, `urn:noria:problem:too-large`},
			{"GET", ``, 405, `urn:noria:problem:bad-method`},
		} {
			w := httptest.NewRecorder()
			r.ServeHTTP(w, httptest.NewRequest(c.method, rls.Path, strings.NewReader(c.body)))
			body, _ := io.ReadAll(w.Result().Body)
			var tidy bytes.Buffer
			if err := json.Compact(&tidy, body); err != nil {
				t.Errorf("response %d is not JSON: %s", i, body)
			}
			if got := strings.ReplaceAll(tidy.String(), " ", ""); w.Code != c.status || !strings.Contains(got, c.want) {
				t.Errorf("response %d is %d %s, want %d with %s", i, w.Code, got, c.status, c.want)
			}
			if retry := w.Header().Get("Retry-After"); (c.status == http.StatusTooManyRequests) != (retry == "10") {
				t.Errorf("response %d has Retry-After %q", i, retry)
			}
		}
	})
}

func TestTooManyDescriptorsChargeNothing(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		q := req()
		for range rls.MaxDescriptors + 1 {
			q.Descriptors = append(q.Descriptors, desc("all=1"))
		}
		if got, want := r.send(q), "InvalidArgument: bad request: rate limit descriptor list has 1001 entries; expected at most 1000"; got != want {
			t.Errorf("the response is %q, want %q", got, want)
		}
		r.run([]step{{req: req(desc("all=1")), want: "OK: OK 100/HOUR left 99"}})
	})
}

func TestRuleChangeKeepsConsumedTokens(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		r.run([]step{{req: hits(6, desc("user=1")), want: "OK: OK per user 6/MINUTE left 0"}})
		r.Use(rules(t, "domain: d\ndescriptors:\n- {key: user, rate_limit: {unit: minute, requests_per_unit: 10}}\n"))
		r.run([]step{
			{req: hits(4, desc("user=1")), want: "OK: OK 10/MINUTE left 0"},
			{req: req(desc("user=1")), want: "OVER: OVER 10/MINUTE left 0"},
		})
		r.Use(nil)
		r.run([]step{{req: req(desc("user=1")), want: "OK: OK"}})
	})
}

// Hits that another limit denied are not counted.
func TestCounts(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		for range 2 {
			r.send(hits(5, desc("user=1"), desc("all=1"), desc("soft=1"), desc("x=1")))
		}
		want := []rls.Count{{Rule: "d.all", Allowed: 5}, {Rule: "d.soft", Shadowed: 10}, {Rule: "d.user", Allowed: 5, Over: 5}}
		if diff := cmp.Diff(want, r.Counts()); diff != "" {
			t.Errorf("Counts (-want +got):\n%s", diff)
		}
	})
}

func TestChargesAreAtomicAcrossNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		var all []*fixture
		for _, name := range c.Names() {
			all = append(all, newFixture(t, c.Node(name), "domain: d\ndescriptors:\n"+
				"- {key: user, rate_limit: {unit: year, requests_per_unit: 30}}\n- {key: all, rate_limit: {unit: year, requests_per_unit: 40}}\n"))
		}
		ok := map[string]int{}
		for i := range 200 {
			user := []string{"user=1", "user=2"}[i%2]
			if all[i%3].call(req(desc(user), desc("all=x"))).GetOverallCode() == ratelimitpb.RateLimitResponse_OK {
				ok[user]++
			}
		}
		if ok["user=1"]+ok["user=2"] != 40 {
			t.Errorf("%v were let through, want 40 of both together", ok)
		}
		for i, user := range []string{"user=1", "user=2"} {
			left := all[i].call(req(withHits(0, desc(user)))).GetStatuses()[0].GetLimitRemaining()
			if int(left) != 30-ok[user] {
				t.Errorf("%s has %d left after %d that were let through", user, left, ok[user])
			}
		}
	})
}

func TestReflection(t *testing.T) {
	inBubble(t, metered, func(t *testing.T, r *fixture) {
		stream, err := reflectionpb.NewServerReflectionClient(r.conn).ServerReflectionInfo(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		const name = "envoy.service.ratelimit.v3.RateLimitService"
		stream.Send(&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: name},
		})
		m, err := stream.Recv()
		if err != nil || len(m.GetFileDescriptorResponse().GetFileDescriptorProto()) == 0 {
			t.Errorf("reflection says %v, %v of %s", m, err, name)
		}
		stream.CloseSend()
	})
}
