package conformance

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/redis"
	"github.com/noriahq/noria/transport/rls"
)

// A frontend is a client protocol, with its expected responses to a user's first request under a 10/d limit.
type frontend struct {
	open func(t *testing.T, n *cluster.Node) requestFunc

	admitted  string // by the holder
	undecided string // if the deadline expires while the holder is unresponsive
	lost      string // without a quorum
}

// A requestFunc sends one request and summarizes the response.
type requestFunc func(ctx context.Context, user string) string

func frontends() map[string]frontend {
	const (
		tryAgain = "-TRYAGAIN undecided: the node that owns the key did not respond in time"
		flexible = "EVALSHA a1de965f42e177aa339706bd580f049065eca79a 1 USER 1 86400 10 86400"
	)
	return map[string]frontend{
		"Go client":               {openClient(client.Config{}), "allowed 9", "undecided, soon", "degraded, soon"},
		"Go client that degrades": {openClient(client.Config{Degrade: true}), "allowed 9", "undecided, soon", "degraded, soon"},
		"HTTP":                    {openAPI, "200 left=9", "503 undecided soon", "429 soon"},
		"gateway":                 {openGateway, "204 left=9", "503 undecided soon", "429 soon"},
		"middleware":              {openMiddleware, "200 left=9", "503 undecided soon", "429 soon"},
		"sub-request":             {openAuth, "200 left=9", "503 undecided soon", "429 soon"},
		"Envoy":                   {openEnvoy(1), "OK 9", "Unavailable", "OVER_LIMIT 10"},
		"Envoy without a cost":    {openEnvoy(0), "OK 10", "Unavailable", "OVER_LIMIT 10"},
		"Gubernator":              {openGubernator, "UNDER_LIMIT 9", "error", "OVER_LIMIT 10"},
		"CL.THROTTLE":             {openRedis("CL.THROTTLE USER 9 10 86400", 3), ":0 :10 :9", tryAgain, ":1 :10 :10"},
		"redis_rate": {
			openRedis("EVALSHA f52a5b566060d79fd321d695df55bc918339c4aa 1 USER 10 10 86400 1", 2), ":1 :9", tryAgain, ":0 :0",
		},
		"redis_rate, at most": {
			openRedis("EVALSHA 054143318f521948424aa25df61d7f7ba835a9d7 1 USER 10 10 86400 1", 2), ":1 :9", tryAgain, ":0 :0",
		},
		"rate-limiter-flexible": {
			openRedis(flexible, 1), ":1", tryAgain, "-TRYAGAIN the node has no quorum and cannot admit the request on its own",
		},
	}
}

// distinctResponses sends concurrent requests for 30 users. A zero timeout means no deadline.
func distinctResponses(t *testing.T, send requestFunc, timeout time.Duration) []string {
	var (
		mu    sync.Mutex
		seen  = map[string]bool{}
		users sync.WaitGroup
	)
	for i := range 30 {
		users.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if timeout > 0 {
				ctx, cancel = context.WithTimeout(ctx, timeout)
				defer cancel()
			}
			response := send(ctx, "user"+strconv.Itoa(i))
			mu.Lock()
			defer mu.Unlock()
			seen[response] = true
		})
	}
	users.Wait()
	return slices.Sorted(maps.Keys(seen))
}

// forEachFrontend injects the fault and compares the responses of node a with want.
func forEachFrontend(t *testing.T, fault func(*clustertest.Cluster), timeout time.Duration, want func(frontend) []string) {
	for name, p := range frontends() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c")
				send := p.open(t, c.Node("a"))
				fault(c)
				if got, want := distinctResponses(t, send, timeout), slices.Sorted(slices.Values(want(p))); !slices.Equal(got, want) {
					t.Errorf("the responses are %q, want %q", got, want)
				}
			})
		})
	}
}

func freezeHolder(c *clustertest.Cluster) { c.Freeze("c") }

func TestUndecidedIsNotOverTheLimit(t *testing.T) {
	testtier.Slow(t)
	for _, timeout := range []time.Duration{20 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(timeout.String(), func(t *testing.T) {
			forEachFrontend(t, freezeHolder, timeout, func(p frontend) []string { return []string{p.admitted, p.undecided} })
		})
	}
}

func TestCallerWithoutDeadlineWaitsForFailover(t *testing.T) {
	testtier.Slow(t)
	forEachFrontend(t, freezeHolder, 0, func(p frontend) []string { return []string{p.admitted} })
}

// The retry delay is at most a minute, and no frontend reports tokens as used.
func TestOnLostDecidesWithoutQuorum(t *testing.T) {
	testtier.Slow(t)
	cutOff := func(c *clustertest.Cluster) {
		c.Cut("a")
		time.Sleep(10 * time.Second)
	}
	forEachFrontend(t, cutOff, time.Second, func(p frontend) []string { return []string{p.lost} })
}

func TestDegradedAdmissionReportsOnlyOwnCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		n := c.Node("a")
		c.Cut("a")
		time.Sleep(10 * time.Second)
		for command, want := range map[string]string{
			"CL.THROTTLE USER 999 10 1": ":0 :1000 :999",
			"EVALSHA f52a5b566060d79fd321d695df55bc918339c4aa 1 USER 1000 10 1 1":   ":1 :999",
			"EVALSHA 775635cca91092477cbcee85fd800accb6adc4b2 2 USER t 10 1000 0 1": ":1 :-1",
			"EVALSHA a1de965f42e177aa339706bd580f049065eca79a 1 USER 1 1 1000 1":    ":1",
		} {
			if got := openRedis(command, len(strings.Fields(want)))(t, n)(t.Context(), command[8:12]); got != want {
				t.Errorf("%s: %s, want %s", command, got, want)
			}
		}
	})
}

func TestStalledHolderDoesNotBlockStream(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		send := openClient(client.Config{NoLeases: true})(t, c.Node("a"))
		silent, healthy := c.KeyAt("c", "silent"), c.KeyAt("b", "healthy")
		c.Freeze("c")
		var waiting sync.WaitGroup
		defer waiting.Wait()
		for range 2500 {
			waiting.Go(func() { send(t.Context(), silent) })
		}
		time.Sleep(300 * time.Millisecond)
		began := time.Now()
		if got := send(t.Context(), healthy); got != "allowed 9" || time.Since(began) > 10*time.Millisecond {
			t.Errorf("a key of another holder: %s after %v, want an immediate admission", got, time.Since(began))
		}
	})
}

func TestStalledHolderDoesNotCauseShedding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		n := c.Node("a")
		gate := shed.NewGate(shed.Config{MaxCalls: 10, Waiting: n.Waiting})
		kind := func(*http.Request) shed.Kind { return shed.Kind{Entry: shed.API, Priority: shed.Check} }
		send := httpRequester(shed.Handler(gate, kind, api.NewHTTP(n, api.Config{})), "/v1/check", `{"key":"USER","limit":"10/d"}`)
		silent, healthy := c.KeyAt("c", "silent"), c.KeyAt("b", "healthy")
		c.Freeze("c")
		var waiting sync.WaitGroup
		defer waiting.Wait()
		for range 4 {
			for range 10 {
				waiting.Go(func() { send(t.Context(), silent) })
			}
			time.Sleep(100 * time.Millisecond)
		}
		if got, calls := send(t.Context(), healthy), gate.Stats().Calls; got != "200 left=9" || calls != 40 {
			t.Errorf("a key of another holder, with %d calls: %s, want an admission beside 40", calls, got)
		}
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func tenADay() bucket.Limit { return bucket.MustParseLimit("10/d") }

func openClient(config client.Config) func(*testing.T, *cluster.Node) requestFunc {
	return func(t *testing.T, n *cluster.Node) requestFunc {
		config.Targets, config.DialOptions = []string{"node:1"}, []grpc.DialOption{grpctest.Serve(t, api.NewGRPC(n, api.Config{}))}
		c := must(client.New(config))
		t.Cleanup(func() { c.Close() })
		return func(ctx context.Context, user string) string {
			switch d, err := c.Check(ctx, bucket.Request{Key: user, Limit: tenADay(), Cost: 1}); {
			case err != nil:
				return err.Error()
			case d.Allowed:
				return fmt.Sprint("allowed ", d.Remaining)
			case d.Undecided && d.Degraded && d.RetryAfter <= 5*time.Second:
				return "undecided, soon"
			case !d.Undecided && d.Degraded && d.RetryAfter <= time.Minute:
				return "degraded, soon"
			default:
				return fmt.Sprintf("%+v", d)
			}
		}
	}
}

// httpRequester posts to h. The user goes in X-User and replaces USER in body.
func httpRequester(h http.Handler, path, body string) requestFunc {
	return func(ctx context.Context, user string) string {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(strings.ReplaceAll(body, "USER", user)))
		r.Header.Set("X-User", user)
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		text := strconv.Itoa(w.Code)
		var response struct {
			Type      string `json:"type"`
			Undecided bool   `json:"undecided"`
		}
		if json.Unmarshal(w.Body.Bytes(), &response) == nil && (response.Undecided || response.Type == "urn:noria:problem:undecided") {
			text += " undecided"
		}
		if left := w.Header().Get("X-Ratelimit-Remaining"); left != "" || w.Header().Get("Ratelimit") != "" {
			text += " left=" + left
		}
		if wait, err := strconv.Atoi(w.Header().Get("Retry-After")); err == nil && wait <= 60 {
			text += " soon"
		}
		return text
	}
}

func openAPI(_ *testing.T, n *cluster.Node) requestFunc {
	return httpRequester(api.NewHTTP(n, api.Config{}), "/v1/check", `{"key":"USER","limit":"10/d"}`)
}

func userPolicy() *policy.Policy {
	const text = `{limits: {user: {key: header.X-User, limit: 10/d}}, routes: {web: {upstreams: ["http://up"], limits: [user]}}}`
	return must(policy.Parse("noria.yaml", []byte(text), nil))
}

type noContentUpstream struct{}

func (noContentUpstream) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
}

func openGateway(_ *testing.T, n *cluster.Node) requestFunc {
	upstream := func(http.RoundTripper) http.RoundTripper { return noContentUpstream{} }
	return httpRequester(must(gateway.New(gateway.Config{Policy: userPolicy(), Limiter: n, Wrap: upstream})), "/", "")
}

func openAuth(_ *testing.T, n *cluster.Node) requestFunc {
	return httpRequester(must(auth.New(auth.Config{Policy: userPolicy(), Limiter: n})), auth.Path+"web", "")
}

func openMiddleware(_ *testing.T, n *cluster.Node) requestFunc {
	limit := must(middleware.HTTP(middleware.Config{Checker: n}, func(r *http.Request) ([]middleware.Met, error) {
		return []middleware.Met{middleware.One("user", tenADay(), r.Header.Get("X-User"))}, nil
	}))
	return httpRequester(limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})), "/", "")
}

func openEnvoy(hits uint64) func(*testing.T, *cluster.Node) requestFunc {
	const text = `{domain: d, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 10}}]}`
	return func(t *testing.T, n *cluster.Node) requestFunc {
		s := api.NewGRPC(n, api.Config{})
		must(rls.New(rls.Config{
			Limiter: n, Costs: "before", Rules: must(descriptors.Parse(descriptors.File{Name: "d.yaml", Text: []byte(text)})),
		})).Register(s)
		envoy := ratelimitpb.NewRateLimitServiceClient(grpctest.Dial(t, s))
		return func(ctx context.Context, user string) string {
			m, err := envoy.ShouldRateLimit(ctx, &ratelimitpb.RateLimitRequest{Domain: "d", Descriptors: []*commonpb.RateLimitDescriptor{{
				Entries: []*commonpb.RateLimitDescriptor_Entry{{Key: "user", Value: user}}, HitsAddend: wrapperspb.UInt64(hits),
			}}})
			if err != nil {
				return status.Code(err).String()
			}
			return fmt.Sprint(m.GetOverallCode(), " ", m.GetStatuses()[0].GetLimitRemaining())
		}
	}
}

func openGubernator(t *testing.T, n *cluster.Node) requestFunc {
	s := api.NewGRPC(n, api.Config{})
	gubernatorpb.RegisterV1Server(s, gubernator.New(n, nil, slog.New(slog.DiscardHandler)))
	c := gubernatorpb.NewV1Client(grpctest.Dial(t, s))
	return func(ctx context.Context, user string) string {
		m, err := c.GetRateLimits(ctx, &gubernatorpb.GetRateLimitsReq{Requests: []*gubernatorpb.RateLimitReq{{
			Name: "n", UniqueKey: user, Hits: 1, Limit: 10, Duration: (24 * time.Hour).Milliseconds(),
			Algorithm: gubernatorpb.Algorithm_LEAKY_BUCKET,
		}}})
		if err != nil {
			return err.Error()
		}
		one := m.GetResponses()[0]
		if strings.Contains(one.GetError(), "undecided") {
			return "error"
		}
		return fmt.Sprint(one.GetStatus(), " ", one.GetRemaining(), one.GetError())
	}
}

// A deadlineNode adds a deadline to checks, for protocols that cannot send one.
type deadlineNode struct {
	*cluster.Node
	deadline time.Time // zero for none
}

func (n deadlineNode) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if !n.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, n.deadline)
		defer cancel()
	}
	return n.Node.Check(ctx, r)
}

// openRedis sends command and summarizes each reply by its leading integers.
func openRedis(command string, integers int) func(*testing.T, *cluster.Node) requestFunc {
	return func(_ *testing.T, n *cluster.Node) requestFunc {
		return func(ctx context.Context, user string) string {
			deadline, _ := ctx.Deadline()
			s, pipe := redis.New(deadlineNode{n, deadline}, redis.Config{}), bufconn.Listen(1<<10)
			go s.Serve(pipe) // returns after Shutdown
			defer s.Shutdown(context.WithoutCancel(ctx))
			conn := must(pipe.Dial())
			defer conn.Close()
			fmt.Fprint(conn, strings.Replace(command, "USER", strings.ReplaceAll(user, " ", ""), 1), "\r\n")
			lines := bufio.NewScanner(conn)
			if !lines.Scan() || lines.Text()[0] != '*' {
				return lines.Text()
			}
			var all []string
			for len(all) < integers && lines.Scan() {
				all = append(all, lines.Text())
			}
			return strings.Join(all, " ")
		}
	}
}
