package conformance

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/rls"
)

// quotaFrontends returns each protocol with a monthly quota of one request.
func quotaFrontends(t *testing.T, n *cluster.Node) map[string]requestFunc {
	const quota = "quota 1 per month"
	check := func(name, more string) requestFunc {
		return httpRequester(api.NewHTTP(n, api.Config{}), "/v1/check", `{"key":"`+name+`USER","limit":"`+quota+`"`+more+`}`)
	}
	authWith := func(name, more string) requestFunc {
		p := parsePolicy(fmt.Sprintf("{limits: {%s: {key: header.X-User, limit: %s%s}}, routes: {web: {limits: %[1]s}}}", name, quota, more))
		return httpRequester(must(auth.New(auth.Config{Policy: p, Limiter: n})), auth.Path+"web", "")
	}
	s := api.NewGRPC(n, api.Config{})
	rules := must(descriptors.Parse(descriptors.File{
		Name: "d.yaml", Text: []byte(`{domain: d, descriptors: [{key: user, rate_limit: {unit: month, requests_per_unit: 1}}]}`),
	}))
	must(rls.New(rls.Config{Limiter: n, Costs: "before", Rules: rules})).Register(s)
	gubernatorpb.RegisterV1Server(s, gubernator.New(n, nil, slog.New(slog.DiscardHandler)))
	conn := grpctest.Dial(t, s)
	return map[string]requestFunc{
		"HTTP":             check("a", ""),
		"HTTP, opted out":  check("b", `,"durability":"async","cold_start":"full"`),
		"policy":           authWith("c", ""),
		"policy opted out": authWith("d", ", durability: async, cold_start: full"),
		"gRPC": func(ctx context.Context, user string) string {
			m, err := noriapb.NewNoriaClient(conn).Check(ctx, &noriapb.CheckRequest{Key: "e" + user, Limit: quota})
			return fmt.Sprint(m.GetAllowed(), m.GetUndecided(), m.GetReason() != "", err)
		},
		"Envoy": func(ctx context.Context, user string) string {
			m, err := ratelimitpb.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx, &ratelimitpb.RateLimitRequest{
				Domain:      "d",
				Descriptors: []*commonpb.RateLimitDescriptor{{Entries: []*commonpb.RateLimitDescriptor_Entry{{Key: "user", Value: user}}}},
			})
			return fmt.Sprint(m.GetOverallCode(), err)
		},
		"Gubernator": func(ctx context.Context, user string) string {
			const months = 4
			m := must(gubernatorpb.NewV1Client(conn).GetRateLimits(ctx, &gubernatorpb.GetRateLimitsReq{Requests: []*gubernatorpb.RateLimitReq{{
				Name: "n", UniqueKey: user, Hits: 1, Limit: 1, Duration: months, Behavior: gubernatorpb.Behavior_DURATION_IS_GREGORIAN,
			}}})).GetResponses()[0]
			return fmt.Sprint(m.GetStatus(), m.GetError())
		},
	}
}

// While two of five nodes are paused, only protocols that are not durable reopen a spent quota.
func TestPauseReopensNoQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c", "d", "e")
		frontends := quotaFrontends(t, c.Node("a"))
		for _, send := range frontends {
			distinctResponses(t, send, 0)
		}
		time.Sleep(time.Second)
		pair := must(c.Node("a").Locate("key"))
		for i := 0; pair.Holder == "a" || pair.Heir == "a"; i++ {
			pair = must(c.Node("a").Locate(fmt.Sprint(i)))
		}
		for _, name := range []string{string(pair.Holder), string(pair.Heir)} {
			c.Freeze(name)
			defer c.Thaw(name)
		}
		time.Sleep(10 * time.Second)
		for name, want := range map[string][]string{
			"HTTP":             {"429 left=0", "503 undecided soon"},
			"HTTP, opted out":  {"200 left=0", "429 left=0"},
			"policy":           {"429 left=0", "503 undecided soon"},
			"policy opted out": {"200 left=0", "429 left=0"},
			"gRPC":             {"false false false <nil>", "false true true <nil>"},
			"Envoy":            {"OK <nil>", "OVER_LIMIT <nil>"},
			"Gubernator":       {"OVER_LIMIT", "UNDER_LIMIT"},
		} {
			if got := distinctResponses(t, frontends[name], 0); !slices.Equal(got, want) {
				t.Errorf("%s: the responses are %q, want %q", name, got, want)
			}
		}
	})
}

// Without a quorum, 429 still means that a bucket lacks tokens, and a quota's error names the fix.
func TestUnknownSpendIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Cut("a")
		time.Sleep(10 * time.Second)
		upstream := func(http.RoundTripper) http.RoundTripper { return noContentUpstream{} }
		for _, k := range []struct {
			limit, onLost, coldStart string
			status                   int
		}{
			{"1/d", "share", "full", 429},
			{"1/d", "deny", "full", 503},
			{"sliding 1 per 1d", "share", "full", 503},
			{"quota 1", "share", "empty", 503},
			{"quota 1", "deny", "full", 503},
			{"1/d ban 1h", "share", "full", 503},
		} {
			fields := fmt.Sprintf(`"limit":%q,"on_lost":%q,"cold_start":%q`, k.limit, k.onLost, k.coldStart)
			p := parsePolicy(`{"limits":{"user":{` + fields + `}},"routes":{"web":{"upstreams":"http://up","limits":"user"}}}`)
			l := bucket.MustParseLimit(k.limit)
			for _, h := range []http.Handler{
				api.NewHTTP(c.Node("a"), api.Config{}), must(gateway.New(gateway.Config{Policy: p, Limiter: c.Node("a"), Wrap: upstream})),
			} {
				w := post(t.Context(), h, "/v1/check", `{"key":"k",`+fields+`}`)
				namesFix := strings.Contains(w.Body.String(), "(missing nodes: b, c)") && strings.Contains(w.Body.String(), "members forget")
				if w.Code != k.status || namesFix != (l.HasBan() || k.limit == "quota 1") {
					t.Errorf("%s: %d %s, want %d", fields, w.Code, w.Body, k.status)
				}
			}
		}
	})
}

// A cost above the burst is certainly denied, even if the spend is unknown.
func TestImpossibleCostIsNotUnknown(t *testing.T) {
	quota, denial := bucket.MustParseLimit("quota 5"), bucket.Decision{Degraded: true}
	for cost, want := range map[int64]bool{5: true, 6: false} {
		if got := problem.IsUnknown(&denial, &quota, bucket.Share, cost); got != want {
			t.Errorf("a cost of %d is unknown: %t, want %t", cost, got, want)
		}
	}
}
