package gubernator_test

import (
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/gubernator"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
)

// inBubble runs test in a synctest bubble, with a client of node a.
func inBubble(t *testing.T, names string, test func(t *testing.T, client pb.V1Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		smallRing := func(c *cluster.Config) { c.Ring.Partitions, c.Ring.VirtualNodes = 64, 16 }
		c := clustertest.StartWith(t, clustertest.Setup{Config: smallRing}, strings.Fields(names)...)
		s := api.NewGRPC(c.Node("a"), api.Config{})
		pb.RegisterV1Server(s, gubernator.New(c.Node("a"), nil, slog.New(slog.DiscardHandler)))
		test(t, pb.NewV1Client(grpctest.Dial(t, s)))
	})
}

// summarize returns "status remaining/limit reset".
func summarize(m *pb.RateLimitResp) string {
	if m.GetError() != "" {
		return m.GetError()
	}
	word := "under"
	if m.GetStatus() == pb.Status_OVER_LIMIT {
		word = "OVER"
	}
	return fmt.Sprintf("%s %d/%d %v", word, m.GetRemaining(), m.GetLimit(),
		time.UnixMilli(m.GetResetTime()).Sub(time.Now().Truncate(time.Millisecond)).Round(time.Second))
}

type step struct {
	after time.Duration
	m     *pb.RateLimitReq
	want  string
}

// take returns a request under a limit of 5 per minute.
func take(a pb.Algorithm, hits int64, flags ...pb.Behavior) *pb.RateLimitReq {
	m := &pb.RateLimitReq{Name: "login", UniqueKey: "alice", Hits: hits, Limit: 5, Duration: 60_000, Algorithm: a}
	for _, f := range flags {
		m.Behavior |= f
	}
	return m
}

func with(m *pb.RateLimitReq, f func(m *pb.RateLimitReq)) *pb.RateLimitReq {
	f(m)
	return m
}

func TestBehaviors(t *testing.T) {
	const token, leaky = pb.Algorithm_TOKEN_BUCKET, pb.Algorithm_LEAKY_BUCKET
	const gregorian = pb.Behavior_DURATION_IS_GREGORIAN
	calendar := func(a pb.Algorithm, number int64) *pb.RateLimitReq {
		return with(take(a, 1, gregorian), func(m *pb.RateLimitReq) { m.Duration = number })
	}
	sized := func(a pb.Algorithm, hits, limit int64, flags ...pb.Behavior) *pb.RateLimitReq {
		return with(take(a, hits, flags...), func(m *pb.RateLimitReq) { m.Limit = limit })
	}
	apply := "Error while apply rate limit for 'login_alice': "
	for name, steps := range map[string][]step{
		"token": {
			{0, take(token, 1), "under 4/5 1m0s"},
			{10 * time.Second, take(token, 3), "under 1/5 50s"},
			{0, take(token, 2), "OVER 1/5 50s"}, // a smaller request may still be allowed
			{0, take(token, 1), "under 0/5 50s"},
			{0, take(token, 1), "OVER 0/5 50s"},
			{50 * time.Second, take(token, 1), "under 4/5 1m0s"}, // fully refilled
		},
		"leaky": {
			{0, take(leaky, 5), "under 0/5 1m0s"},
			{0, take(leaky, 1), "OVER 0/5 1m0s"},
			{12 * time.Second, take(leaky, 1), "under 0/5 1m0s"}, // refilled evenly
			{24 * time.Second, take(leaky, 3), "OVER 2/5 36s"},
		},
		"burst": {
			{0, with(take(leaky, 8), func(m *pb.RateLimitReq) { m.Burst = 10 }), "under 2/5 1m36s"},
			{0, with(take(leaky, 3), func(m *pb.RateLimitReq) { m.Burst = 10 }), "OVER 2/5 1m36s"},
		},
		"peek": {
			{0, take(token, 0), "under 5/5 1m0s"},
			{0, take(token, 2), "under 3/5 1m0s"},
			{0, take(token, 0), "under 3/5 1m0s"},
			{0, take(leaky, 0), "under 5/5 0s"},
		},
		"more than the limit": {
			{0, take(token, 6), "OVER 5/5 1m0s"},
			{0, take(leaky, 6), "OVER 5/5 0s"},
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(leaky, 1<<40), "OVER 5/5 0s"},
		},
		"drain": {
			{0, take(token, 3, pb.Behavior_DRAIN_OVER_LIMIT), "under 2/5 1m0s"},
			{0, take(token, 3, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
			{0, take(token, 1), "OVER 0/5 1m0s"},
			{0, take(leaky, 9, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
			{0, take(leaky, 1), "OVER 0/5 1m0s"},
		},
		"reset": {
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 2, pb.Behavior_RESET_REMAINING), "under 5/5 1m0s"},
			{0, take(leaky, 5), "under 0/5 1m0s"},
			{0, take(leaky, 2, pb.Behavior_RESET_REMAINING), "under 3/5 24s"}, // the hits are counted
			{0, take(leaky, 6, pb.Behavior_RESET_REMAINING, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
			{0, take(leaky, 0, pb.Behavior_RESET_REMAINING), "under 5/5 0s"},
		},
		"negative hits of a token bucket": {
			{0, take(token, 4), "under 1/5 1m0s"},
			{0, take(token, -1), "under 2/5 1m0s"},
			{0, take(token, 2), "under 0/5 1m0s"},
			{0, take(token, 1), "OVER 0/5 1m0s"},
			{0, take(token, -1), "under 1/5 1m0s"},
			{0, take(token, 1), "under 0/5 1m0s"},
			{0, take(token, -99), "under 5/5 1m0s"}, // never more than the limit
			{0, take(token, 6), "OVER 5/5 1m0s"},
			{0, take(token, math.MinInt64), "under 5/5 1m0s"},
		},
		"negative hits of a leaky bucket": {
			{0, take(leaky, 1), "under 4/5 12s"},
			{0, take(leaky, -1), "under 5/5 0s"},
			{0, take(leaky, 5), "under 0/5 1m0s"},
			{0, take(leaky, -1), "under 1/5 48s"},
			{0, take(leaky, -9), "under 5/5 0s"},
			{0, with(take(leaky, 8), func(m *pb.RateLimitReq) { m.Burst = 10 }), "under 2/5 1m36s"},
		},
		"accepted flags": {
			{0, take(token, 1, pb.Behavior_GLOBAL), "under 4/5 1m0s"},
			{0, take(token, 1, pb.Behavior_NO_BATCHING, pb.Behavior_MULTI_REGION), "under 3/5 1m0s"},
		},
		"calendar": { // the steps begin at 2000-01-01 00:01
			{0, calendar(token, 0), "under 4/5 1m0s"},
			{0, calendar(leaky, 4), "under 4/5 148h48m0s"},
			{0, calendar(leaky, 5), "under 3/5 3513h36m0s"},
		},
		"hours":  {{0, calendar(token, 1), "under 4/5 59m0s"}},
		"days":   {{0, calendar(token, 2), "under 4/5 23h59m0s"}},
		"months": {{0, calendar(token, 4), "under 4/5 743h59m0s"}},
		"years":  {{0, calendar(token, 5), "under 4/5 8783h59m0s"}},
		"limits that change": {
			{0, take(token, 4), "under 1/5 1m0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Limit = 10 }), "under 6/10 1m0s"},
			{0, take(leaky, 1), "under 4/5 12s"}, // another algorithm uses another bucket
		},
		"nothing is allowed": {
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.Limit = 0 }), "OVER 0/0 0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Limit = 0 }), "under 0/0 0s"},
		},
		"errors": {
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.UniqueKey = "" }), "field 'unique_key' cannot be empty"},
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.Name = "" }), "field 'namespace' cannot be empty"},
			{0, take(7, 1), apply + "Invalid rate limit algorithm '7'"},
			{0, calendar(token, 3), apply + "`Duration = GregorianWeeks` not yet supported; consider making a PR!`"},
			{0, calendar(leaky, 3), apply + "`Duration = GregorianWeeks` not yet supported; consider making a PR!`"},
			{0, calendar(token, 6), apply + "behavior DURATION_IS_GREGORIAN is set; but `Duration` is not a valid gregorian interval"},
			{0, calendar(leaky, -1), apply + "behavior DURATION_IS_GREGORIAN is set; but `Duration` is not a valid gregorian interval"},
		},
		"five gigabytes": {
			{0, sized(token, 3e9, 5e9), "under 2000000000/5000000000 1m0s"},
			{0, sized(token, 2e9+1, 5e9), "OVER 2000000000/5000000000 1m0s"},
			{0, sized(token, -3e9, 5e9), "under 5000000000/5000000000 1m0s"},
			{0, sized(token, 4e9, 5e9), "under 1000000000/5000000000 1m0s"},
			{0, sized(token, 4e9, 5e9, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5000000000 1m0s"},
			{0, sized(leaky, 5e9-1, 5e9), "under 1/5000000000 1m0s"},
			{0, sized(leaky, 2e9, 5e9), "OVER 1/5000000000 1m0s"},
			{24 * time.Second, sized(leaky, 2e9, 5e9), "under 1/5000000000 1m0s"},
		},
		"beyond the largest bucket": {
			{0, sized(token, 7, math.MaxInt64), "under 99999999999999993/9223372036854775807 1m0s"},
			{time.Minute, sized(token, math.MaxInt64, math.MaxInt64), "under 0/9223372036854775807 1m0s"},
			{0, sized(token, 1, math.MaxInt64), "OVER 0/9223372036854775807 1m0s"},
			{0, sized(leaky, 7, math.MaxInt64), "under 99999999999999993/9223372036854775807 0s"},
		},
		"odd numbers": {
			{0, with(take(token, 5), func(m *pb.RateLimitReq) { m.Duration = -1 }), "under 0/5 0s"},
			{0, with(take(token, 6), func(m *pb.RateLimitReq) { m.Duration = -1 }), "OVER 5/5 0s"},
			{0, with(take(leaky, 1), func(m *pb.RateLimitReq) { m.Burst = -1 }), "OVER 0/5 0s"},
			{0, with(take(leaky, 1), func(m *pb.RateLimitReq) { m.Duration = 1 << 62 }), "under 4/5 512409h33m27s"},
		},
		"no duration": { // nothing is counted
			{0, with(take(token, 4), func(m *pb.RateLimitReq) { m.Duration = 0 }), "under 1/5 0s"},
			{0, with(take(token, 5), func(m *pb.RateLimitReq) { m.Duration = 0 }), "under 0/5 0s"},
			{0, with(take(token, 6), func(m *pb.RateLimitReq) { m.Duration = 0 }), "OVER 5/5 0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Duration = 0 }), "under 5/5 0s"},
			{0, with(take(token, -3), func(m *pb.RateLimitReq) { m.Duration = 0 }), "under 5/5 0s"},
			{0, with(take(leaky, 6), func(m *pb.RateLimitReq) { m.Duration, m.Burst = 0, 10 }), "under 4/5 0s"},
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.Duration, m.Limit = 0, 0 }), "OVER 0/0 0s"},
			{0, take(token, 1), "under 4/5 1m0s"},
		},
		"locked": {
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 0), "under 0/5 1m0s"}, // empty, but no request was denied yet
			{10 * time.Second, take(token, 1), "OVER 0/5 50s"},
			{0, take(token, 0), "OVER 0/5 50s"},
			{49 * time.Second, take(token, 0), "OVER 0/5 1s"},
			{0, take(token, 0, pb.Behavior_GLOBAL), "OVER 0/5 1s"},
			{time.Second, take(token, 0), "under 5/5 1m0s"},
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 0), "under 0/5 1m0s"},
		},
		"locked by more than the limit": {
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 1<<40), "OVER 0/5 1m0s"},
			{0, take(token, 0), "OVER 0/5 1m0s"},
		},
		"not locked by more than remains": {
			{0, take(token, 4), "under 1/5 1m0s"},
			{0, take(token, 2), "OVER 1/5 1m0s"},
			{0, take(token, 0), "under 1/5 1m0s"},
			{0, take(token, 1), "under 0/5 1m0s"},
			{0, take(token, 0), "under 0/5 1m0s"},
		},
		"drained and locked": {
			{0, take(token, 1, pb.Behavior_DRAIN_OVER_LIMIT), "under 4/5 1m0s"},
			{0, take(token, 9, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
			{0, take(token, 0, pb.Behavior_DRAIN_OVER_LIMIT), "under 0/5 1m0s"},
			{0, take(token, 9, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
			{0, take(token, 0, pb.Behavior_DRAIN_OVER_LIMIT), "OVER 0/5 1m0s"},
		},
		"unlocked": {
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 1), "OVER 0/5 1m0s"},
			{0, take(token, 0, pb.Behavior_RESET_REMAINING), "under 5/5 1m0s"},
			{0, take(token, 5), "under 0/5 1m0s"},
			{0, take(token, 0), "under 0/5 1m0s"},
			{0, take(token, 1), "OVER 0/5 1m0s"},
			{0, take(token, -2), "under 2/5 1m0s"},
			{0, take(token, 2), "under 0/5 1m0s"},
			{0, take(token, 0), "under 0/5 1m0s"},
			{0, take(token, 1), "OVER 0/5 1m0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Limit = 7 }), "under 2/7 1m0s"},
			{0, with(take(token, 2), func(m *pb.RateLimitReq) { m.Limit = 7 }), "under 0/7 1m0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Limit = 7 }), "under 0/7 1m0s"},
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.Limit = 7 }), "OVER 0/7 1m0s"},
			{0, with(take(token, 0), func(m *pb.RateLimitReq) { m.Limit = 7 }), "OVER 0/7 1m0s"},
		},
		"locked for the day": {
			{0, calendar(token, 2), "under 4/5 23h59m0s"},
			{0, with(calendar(token, 2), func(m *pb.RateLimitReq) { m.Hits = 4 }), "under 0/5 23h59m0s"},
			{0, calendar(token, 2), "OVER 0/5 23h59m0s"},
			{time.Hour, with(calendar(token, 2), func(m *pb.RateLimitReq) { m.Hits = 0 }), "OVER 0/5 22h59m0s"},
		},
		"a leaky bucket is never locked": {
			{0, take(leaky, 5), "under 0/5 1m0s"},
			{0, take(leaky, 1), "OVER 0/5 1m0s"},
			{0, take(leaky, 0), "under 0/5 1m0s"},
		},
		"long keys": {
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.UniqueKey = strings.Repeat("x", 600) }), "under 4/5 1m0s"},
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.UniqueKey = strings.Repeat("x", 601) }), "under 4/5 1m0s"},
			{0, with(take(token, 1), func(m *pb.RateLimitReq) { m.UniqueKey = strings.Repeat("x", 600) }), "under 3/5 1m0s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a", func(t *testing.T, client pb.V1Client) {
				time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) // until the next window begins
				run(t, client, steps)
			})
		})
	}
}

func run(t *testing.T, client pb.V1Client, steps []step) {
	t.Helper()
	for i, s := range steps {
		time.Sleep(s.after)
		got, err := client.GetRateLimits(t.Context(), &pb.GetRateLimitsReq{Requests: []*pb.RateLimitReq{s.m}})
		if err != nil || len(got.GetResponses()) != 1 {
			t.Fatalf("step %d: %v, %v, want one response", i, got, err)
		}
		if text := summarize(got.GetResponses()[0]); text != s.want {
			t.Errorf("step %d: %v\ngot  %s\nwant %s", i, s.m, text, s.want)
		}
	}
}

// Requests are decided independently, in order per bucket.
func TestManyRequests(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, client pb.V1Client) {
		m := &pb.GetRateLimitsReq{}
		for i := range gubernator.MaxRequests {
			one := with(take(pb.Algorithm_LEAKY_BUCKET, 1), func(m *pb.RateLimitReq) { m.UniqueKey = fmt.Sprint(i % 100) })
			if i == 500 {
				one.Name = ""
			}
			m.Requests = append(m.Requests, one)
		}
		got, err := client.GetRateLimits(t.Context(), m)
		if err != nil || len(got.GetResponses()) != len(m.GetRequests()) {
			t.Fatalf("%d responses, %v, want %d", len(got.GetResponses()), err, len(m.GetRequests()))
		}
		for i, one := range got.GetResponses() {
			turn := int64(i / 100)
			if i%100 == 0 && i > 500 {
				turn--
			}
			want := fmt.Sprintf("under %d/5 %v", 4-turn, time.Duration(12*(turn+1))*time.Second)
			switch {
			case i == 500:
				want = "field 'namespace' cannot be empty"
			case turn >= 5:
				want = "OVER 0/5 1m0s"
			}
			if text := summarize(one); text != want {
				t.Errorf("request %d is %q, want %q", i, text, want)
			}
		}
		m.Requests = append(m.Requests, take(pb.Algorithm_TOKEN_BUCKET, 1))
		_, err = client.GetRateLimits(t.Context(), m)
		if status.Code(err) != codes.OutOfRange ||
			status.Convert(err).Message() != "Requests.RateLimits list too large; max size is '1000'" {
			t.Errorf("1,001 requests: %v, want OutOfRange with Gubernator's text", err)
		}
	})
}

func TestLockedEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		check := func(node string, hits int64) *pb.RateLimitResp {
			s := gubernator.New(c.Node(node), nil, slog.New(slog.DiscardHandler))
			got, err := s.GetRateLimits(t.Context(),
				&pb.GetRateLimitsReq{Requests: []*pb.RateLimitReq{take(pb.Algorithm_TOKEN_BUCKET, hits)}})
			if err != nil {
				t.Fatal(err)
			}
			return got.GetResponses()[0]
		}
		check("a", 5)
		for i, hits := range []int64{0, 1, 0} {
			for _, node := range []string{"a", "b", "c"} {
				want := pb.Status_OVER_LIMIT
				if i == 0 {
					want = pb.Status_UNDER_LIMIT
				}
				if got := check(node, hits); got.GetStatus() != want || got.GetError() != "" {
					t.Errorf("round %d: %s responds to %d hits with %v, want %v", i, node, hits, got, want)
				}
			}
		}
	})
}

func TestHealth(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, client pb.V1Client) {
		got, err := client.HealthCheck(t.Context(), &pb.HealthCheckReq{})
		if err != nil || got.GetStatus() != "healthy" || got.GetPeerCount() != 3 || got.GetAdvertiseAddress() == "" {
			t.Errorf("HealthCheck: %v, %v, want healthy with 3 peers", got, err)
		}
		if _, err := client.LiveCheck(t.Context(), &pb.LiveCheckReq{}); err != nil {
			t.Errorf("LiveCheck: %v", err)
		}
	})
}

func TestJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a")
		h := gubernator.New(c.Node("a"), nil, slog.New(slog.DiscardHandler))
		now := time.Now().UnixMilli()
		for _, s := range []struct {
			method, path, body string
			code               int
			want               string
		}{
			{
				"POST", "/v1/GetRateLimits",
				`{"requests":[{"name":"n","unique_key":"k","hits":"1","limit":5,"duration":60000,"algorithm":"LEAKY_BUCKET","unheard":1}]}`, 200,
				fmt.Sprintf(`{"responses":[{"status":"UNDER_LIMIT","limit":"5","remaining":"4","reset_time":"%d","error":"","metadata":{"owner":"a"}}]}`,
					now+12_000),
			},
			{
				"POST", "/v1/GetRateLimits",
				`{"requests":[{"name":"n","uniqueKey":"k","hits":5,"limit":5,"duration":60000,"algorithm":1}]}`, 200,
				fmt.Sprintf(`{"responses":[{"status":"OVER_LIMIT","limit":"5","remaining":"4","reset_time":"%d","error":"","metadata":{"owner":"a"}}]}`,
					now+12_000),
			},
			{
				"POST", "/v1/GetRateLimits", `{"requests":[{}]}`, 200,
				`{"responses":[{"status":"UNDER_LIMIT","limit":"0","remaining":"0","reset_time":"0","error":"field 'unique_key' cannot be empty","metadata":{}}]}`,
			},
			{"POST", "/v1/GetRateLimits", `{}`, 200, `{"responses":[]}`},
			{
				"POST", "/v1/GetRateLimits", `{"requests":[` + strings.Repeat("{},", 1000) + `{}]}`, 400,
				`{"code":11,"message":"Requests.RateLimits list too large; max size is '1000'","details":[]}`,
			},
			{
				"POST", "/v1/GetRateLimits", strings.Repeat(" ", api.MaxBody+1), 413,
				`{"code":8,"message":"the body exceeds 1048576 bytes","details":[]}`,
			},
			{"GET", "/v1/GetRateLimits", ``, 405, `{"code":12,"message":"Method Not Allowed","details":[]}`},
			{"GET", "/v1/LiveCheck", ``, 200, `{}`},
		} {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(s.method, s.path, strings.NewReader(s.body)))
			if got := w.Body.String(); w.Code != s.code || spaceless(got) != spaceless(s.want) {
				t.Errorf("%s %s %.80s is %d %s, want %d %s", s.method, s.path, s.body, w.Code, got, s.code, s.want)
			}
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/GetRateLimits", strings.NewReader(`{"requests":1}`)))
		if w.Code != 400 || !strings.HasPrefix(w.Body.String(), `{"code":3,`) {
			t.Errorf("bad JSON is %d %s, want 400 with code 3", w.Code, w.Body)
		}
	})
}

// spaceless returns s without white space, which protobuf's JSON varies on purpose.
func spaceless(s string) string { return strings.Join(strings.Fields(s), "") }

// A blocked key is over its limit until the block ends, with or without hits.
func TestBlockedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		r := bucket.Request{Key: "gubernator/token/5:loginalice", Limit: bucket.Limit{Window: bucket.Fixed, Burst: 5, Per: time.Minute}}
		if err := n.Block(t.Context(), r, time.Hour); err != nil {
			t.Fatal(err)
		}
		s := gubernator.New(n, nil, slog.New(slog.DiscardHandler))
		for hits := range int64(2) {
			got, err := s.GetRateLimits(t.Context(),
				&pb.GetRateLimitsReq{Requests: []*pb.RateLimitReq{take(pb.Algorithm_TOKEN_BUCKET, hits)}})
			if err != nil || summarize(got.GetResponses()[0]) != "OVER 0/5 1h0m0s" {
				t.Errorf("%d hits: got %v, %v", hits, got, err)
			}
		}
	})
}
