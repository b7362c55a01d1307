package conformance

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
	"github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/redis"
	"github.com/noriahq/noria/transport/rls"
)

// Each port uses the operations of its n beyond Check.
func TestPortOperations(t *testing.T) {
	for _, op := range []struct {
		name string
		run  func(*testing.T, *cluster.Node) string
		want string
	}{
		{"Envoy/late cost", envoyLateCost, "2 admitted"},
		{"Envoy/refund", envoyRefund, "13 admitted"},
		{"gateway/late usage", gatewayUsage(300), "698 left"},
		{"gateway/late usage above the limit", gatewayUsage(1500), "0 left"},
		{"gateway/refund", gatewayUsage(1), "997 left"},
		{"gateway/lookup", gatewayLookup, "exact"},
		{"sub-request/shadow quota", authShadowQuota, "5 spent"},
		{"sub-request/queue", authQueue, "200 after 1s"},
		{"API/block", apiBlock, "200, then 429"},
		{"API/lease", apiLease, "OK"},
		{"Redis/drain", redisPipeline("EVALSHA a1de965f42e177aa339706bd580f049065eca79a 1 k 6 86400 10 86400"), ":6 :12"},
		{"Redis/batch", redisPipeline("CL.THROTTLE k 0 1 86400"), ":0 :1"},
		{"Gubernator/drain", gubernatorDrain, "0 left"},
	} {
		t.Run(op.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := op.run(t, noriatest.Start(t).Node()); got != op.want {
					t.Errorf("got %q, want %q", got, op.want)
				}
			})
		})
	}
}

// The middleware performs each operation with every Checker, or logs that it cannot.
func TestMiddlewareOperations(t *testing.T) {
	type results = map[string]string
	missing := regexp.MustCompile(`msg="limiter lacks an operation" .*? operation=(\w+)`)
	for _, op := range []struct {
		name   string
		run    func(*testing.T, middleware.Checker, *slog.Logger) string
		want   string
		except results // by kind of Checker; "" skips it
	}{
		{"shadow quota", middlewareShadowQuota(bucket.Share), "5 spent", results{
			"client": "2 spent, lacks Charge", "minimal": "2 spent, lacks Charge",
		}},
		{"per-process shadow quota", middlewareShadowQuota(noria.PerProcess), "5 spent", results{
			"node": "", "client": "", "minimal": "",
		}},
		{"refund", middlewareRefund, "9 left", results{
			"client": "8 left, lacks GiveBack", "minimal": "8 left, lacks GiveBack",
			"local Fleet": "8 left", // degraded decisions are never refunded
		}},
		{"queue", middlewareQueue, "200 after 1s", results{
			"client": "200 after 1s, lacks Scheduler", "minimal": "200 after 1s, lacks Scheduler",
			"local Fleet": "",
		}},
		{"settle", middlewareSlots, "200 200", results{"minimal": "500 500"}},
	} {
		for kind, open := range checkerKinds() {
			want, isException := op.except[kind]
			if isException && want == "" {
				continue
			}
			t.Run(op.name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var log syncLog
					got := op.run(t, open(t), slog.New(slog.NewTextHandler(&log, nil)))
					for _, m := range missing.FindAllStringSubmatch(log.String(), -1) {
						got += ", lacks " + m[1]
					}
					if want := cmp.Or(want, op.want); got != want {
						t.Errorf("got %q, want %q; log:\n%s", got, want, &log)
					}
				})
			})
		}
	}
}

// After its node ends, a Fleet's local buckets start empty, even if a late cost creates them.
func TestLateCostAfterCloseGrantsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := noriatest.Start(t)
		r := bucket.Request{Key: "k", Limit: tenADay(), Cost: 1}
		if err := cmp.Or(f.Close(), f.Charge(t.Context(), r)); err != nil {
			t.Fatal(err)
		}
		if d := must(f.Check(t.Context(), r)); d.Allowed {
			t.Errorf("the check is allowed: %+v", d)
		}
	})
}

func checkerKinds() map[string]func(*testing.T) middleware.Checker {
	return map[string]func(*testing.T) middleware.Checker{
		"node":  func(t *testing.T) middleware.Checker { return noriatest.Start(t).Node() },
		"Fleet": func(t *testing.T) middleware.Checker { return noriatest.Start(t) },
		"local Fleet": func(t *testing.T) middleware.Checker {
			f, _ := noria.Start(t.Context(), noria.Config{Logger: slog.New(slog.DiscardHandler)}) // fails in a bubble
			return f
		},
		"client": func(t *testing.T) middleware.Checker {
			dial := grpctest.Serve(t, api.NewGRPC(noriatest.Start(t).Node(), api.Config{MaxHold: api.NoHold}))
			c := must(client.New(client.Config{Targets: []string{"node:1"}, DialOptions: []grpc.DialOption{dial}}))
			t.Cleanup(func() { c.Close() })
			return c
		},
		"minimal": func(t *testing.T) middleware.Checker { return struct{ middleware.Checker }{noriatest.Start(t).Node()} },
	}
}

// A hitsFunc sends hits to Envoy's service, as a refund if they are negative, and reports whether the response is OK.
type hitsFunc func(hits int64) bool

func openHits(t *testing.T, n *cluster.Node) hitsFunc {
	const text = `{domain: d, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 10}}]}`
	rules := must(descriptors.Parse(descriptors.File{Name: "d.yaml", Text: []byte(text)}))
	s := must(rls.New(rls.Config{Limiter: n, Rules: rules}))
	return func(hits int64) bool {
		m := must(s.ShouldRateLimit(t.Context(), &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: []*commonpb.RateLimitDescriptor{{
			Entries:    []*commonpb.RateLimitDescriptor_Entry{{Key: "user", Value: "ann"}},
			HitsAddend: wrapperspb.UInt64(uint64(max(hits, -hits))), IsNegativeHits: hits < 0,
		}}}))
		return m.GetOverallCode() == ratelimitpb.RateLimitResponse_OK
	}
}

// admit sends 50 requests that each cost the given hits after the response, and counts the admitted ones.
func (send hitsFunc) admit(hits int64) (admitted int) {
	for range 50 {
		if send(0) {
			admitted++
			send(hits)
		}
	}
	return admitted
}

func envoyLateCost(t *testing.T, n *cluster.Node) string {
	return fmt.Sprint(openHits(t, n).admit(6), " admitted")
}

func envoyRefund(t *testing.T, n *cluster.Node) string {
	send := openHits(t, n)
	admitted := send.admit(1)
	send(-3)
	return fmt.Sprint(admitted+send.admit(1), " admitted")
}

func parsePolicy(text string) *policy.Policy {
	return must(policy.Parse("noria.yaml", []byte(text), nil))
}

// left returns the remaining tokens of a bucket.
func left(t *testing.T, limiter middleware.Checker, key, limit string) int64 {
	rs := []bucket.Request{{Key: key, Limit: bucket.MustParseLimit(limit)}}
	if _, isFleet := limiter.(*noria.Fleet); isFleet { // without a node, only this mode reads a quota
		rs[0].OnLost = noria.PerProcess
	}
	return must(limiter.CheckAll(t.Context(), rs))[0].Remaining
}

func post(ctx context.Context, h http.Handler, path, body string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/json")
	h.ServeHTTP(w, r)
	return w
}

// A lateUsageUpstream streams 50 tokens, and reports that many output tokens after its last event.
type lateUsageUpstream int

func (u lateUsageUpstream) RoundTrip(r *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	go func() {
		defer w.Close()
		fmt.Fprintf(w, "data: {\"choices\":[{\"delta\":{\"content\":%q}}]}\n\ndata: [DONE]\n\n", strings.Repeat("four", 50))
		time.Sleep(100 * time.Millisecond)
		fmt.Fprintf(w, "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":2,\"completion_tokens\":%d}}\n\n", u)
	}()
	header := http.Header{"Content-Type": {"text/event-stream"}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: body, ContentLength: -1, Request: r}, nil
}

// openChat returns a function that streams a chat completion through a gateway with the limit spend.
func openChat(t *testing.T, n *cluster.Node, u lateUsageUpstream, limits string) func() string {
	g := must(gateway.New(gateway.Config{
		Policy:  parsePolicy(limits + "\nroutes: {llm: {kind: openai, upstreams: [\"http://up\"], limits: [spend], llm: {reserve: strict}}}"),
		Limiter: n, Node: n, Wrap: func(http.RoundTripper) http.RoundTripper { return u },
	}))
	go g.Run(t.Context())
	return func() string {
		const body = `{"model":"m","max_tokens":500,"stream":true,"messages":[{"role":"user","content":"hi"}]}`
		defer time.Sleep(time.Second) // for the settlement
		return post(t.Context(), g, "/v1/chat/completions", body).Body.String()
	}
}

func gatewayUsage(output lateUsageUpstream) func(*testing.T, *cluster.Node) string {
	return func(t *testing.T, n *cluster.Node) string {
		chat := openChat(t, n, output, "limits: {spend: {key: client.ip, unit: llm_tokens, limit: 1000/d}}")
		chat()
		return fmt.Sprint(left(t, n, "5:spend9:192.0.2.1", "1000/d"), " left")
	}
}

func gatewayLookup(t *testing.T, n *cluster.Node) string {
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	if err := os.WriteFile(prices, []byte("m: {input: 1, output: 1000}"), 0o600); err != nil {
		t.Fatal(err)
	}
	chat := openChat(t, n, 500,
		fmt.Sprintf("prices: {file: %q}\nlimits: {spend: {key: client.ip, unit: usd, limit: quota 0.8 per day}}", prices))
	chat()
	switch rejection := chat(); {
	case strings.Contains(rejection, "reserved by in-flight requests"):
		return "exact"
	case strings.Contains(rejection, "spent or reserved"):
		return "estimate"
	default:
		return rejection
	}
}

func openAuthWith(n *cluster.Node, limit string) http.Handler {
	p := parsePolicy("{limits: {spend: {key: client.ip, " + limit + "}}, routes: {web: {limits: [spend]}}}")
	return must(auth.New(auth.Config{Policy: p, Limiter: n}))
}

// shadowSpend sends five requests under a shadow quota of two, and returns the recorded spend.
func shadowSpend(t *testing.T, limiter middleware.Checker, h http.Handler, key string) string {
	for range 5 {
		post(t.Context(), h, auth.Path+"web", "")
	}
	return fmt.Sprint(100-left(t, limiter, key, "quota 100 per day"), " spent")
}

func authShadowQuota(t *testing.T, n *cluster.Node) string {
	return shadowSpend(t, n, openAuthWith(n, "limit: quota 2 per day, shadow: true"), "5:spend9:192.0.2.1")
}

func authQueue(t *testing.T, n *cluster.Node) string {
	return secondResponse(t, openAuthWith(n, "limit: 1/s queue 5"))
}

// secondResponse sends two requests, and returns the status and time of the second response.
func secondResponse(t *testing.T, h http.Handler) string {
	began := time.Now()
	post(t.Context(), h, auth.Path+"web", "")
	code := post(t.Context(), h, auth.Path+"web", "").Code
	return fmt.Sprint(code, " after ", time.Since(began).Round(time.Second))
}

func openMiddlewareWith(limiter middleware.Checker, log *slog.Logger, limits ...middleware.Met) http.Handler {
	limit := must(middleware.HTTP(middleware.Config{Checker: limiter, Log: log},
		func(*http.Request) ([]middleware.Met, error) { return slices.Clone(limits), nil }))
	return limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
}

func middlewareShadowQuota(mode bucket.OnLost) func(*testing.T, middleware.Checker, *slog.Logger) string {
	return func(t *testing.T, limiter middleware.Checker, log *slog.Logger) string {
		m := middleware.One("spend", bucket.MustParseLimit("quota 2 per day"), "ann")
		m.Shadow, m.Request.OnLost = true, mode
		return shadowSpend(t, limiter, openMiddlewareWith(limiter, log, m), m.Request.Key)
	}
}

// middlewareRefund cancels a request that was charged on arrival, because it has an ID, and waits for its turn.
func middlewareRefund(t *testing.T, limiter middleware.Checker, log *slog.Logger) string {
	daily, queue := middleware.One("daily", tenADay(), "ann"), middleware.One("queue", bucket.MustParseLimit("1/s queue 5"), "ann")
	for _, id := range []string{"served", "canceled"} {
		queue.Request.ID = id
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		post(ctx, openMiddlewareWith(limiter, log, daily, queue), "/", "")
	}
	return fmt.Sprint(left(t, limiter, daily.Request.Key, "10/d"), " left")
}

func middlewareQueue(t *testing.T, limiter middleware.Checker, log *slog.Logger) string {
	return secondResponse(t, openMiddlewareWith(limiter, log, middleware.One("queue", bucket.MustParseLimit("1/s queue 5"), "ann")))
}

func middlewareSlots(t *testing.T, limiter middleware.Checker, log *slog.Logger) string {
	h := openMiddlewareWith(limiter, log, middleware.One("slots", bucket.Limit{Window: bucket.Concurrency, Burst: 1}, "ann"))
	defer time.Sleep(time.Minute) // for the settler to stop
	return fmt.Sprint(post(t.Context(), h, "/", "").Code, post(t.Context(), h, "/", "").Code)
}

func apiBlock(t *testing.T, n *cluster.Node) string {
	h := api.NewHTTP(n, api.Config{})
	block := post(t.Context(), h, api.PathBlock, `{"key":"k","limit":"10/d","duration_ms":60000}`)
	return fmt.Sprint(block.Code, ", then ", post(t.Context(), h, api.PathCheck, `{"key":"k","limit":"10/d"}`).Code)
}

func apiLease(t *testing.T, n *cluster.Node) string {
	conn := grpctest.Dial(t, api.NewGRPC(n, api.Config{}))
	stream := must(noriapb.NewNoriaClient(conn).StreamChecks(t.Context()))
	if err := stream.Send(&noriapb.StreamChecksRequest{Sequence: 1, Lend: &noriapb.LendRequest{
		Borrower: "a-borrower-with-a-long-name", Check: &noriapb.CheckRequest{Key: "k", Limit: "1000/s"}, Serial: 1, LeaseNs: int64(time.Second),
	}}); err != nil {
		t.Fatal(err)
	}
	return codes.Code(must(stream.Recv()).GetError().GetCode()).String()
}

// redisPipeline sends command twice in one write, and returns the first element of each reply.
func redisPipeline(command string) func(*testing.T, *cluster.Node) string {
	return func(t *testing.T, n *cluster.Node) string {
		s, pipe := redis.New(n, redis.Config{}), bufconn.Listen(1<<10)
		go s.Serve(pipe) // returns after Shutdown
		defer s.Shutdown(t.Context())
		conn := must(pipe.Dial())
		defer conn.Close()
		fmt.Fprint(conn, strings.Repeat(command+"\r\n", 2))
		var firsts []string
		for lines := bufio.NewScanner(conn); len(firsts) < 2 && lines.Scan(); {
			if kind := lines.Text()[0]; kind == '-' || kind == '*' && lines.Scan() {
				firsts = append(firsts, lines.Text())
			}
		}
		return strings.Join(firsts, " ")
	}
}

func gubernatorDrain(t *testing.T, n *cluster.Node) string {
	s := gubernator.New(n, nil, slog.New(slog.DiscardHandler))
	send := func(hits int64) *gubernatorpb.RateLimitResp {
		return must(s.GetRateLimits(t.Context(), &gubernatorpb.GetRateLimitsReq{Requests: []*gubernatorpb.RateLimitReq{{
			Name: "n", UniqueKey: "ann", Hits: hits, Limit: 10, Duration: time.Hour.Milliseconds(), Behavior: gubernatorpb.Behavior_DRAIN_OVER_LIMIT,
		}}})).GetResponses()[0]
	}
	send(6)
	send(6)
	return fmt.Sprint(send(0).GetRemaining(), " left")
}
