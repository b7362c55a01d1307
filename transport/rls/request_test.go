package rls_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typepb "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/rls"
)

// sendRaw sends possibly invalid request bytes.
func (r *fixture) sendRaw(wire []byte) (*ratelimitpb.RateLimitResponse, error) {
	raw, response := &emptypb.Empty{}, &ratelimitpb.RateLimitResponse{}
	raw.ProtoReflect().SetUnknown(wire)
	return response, r.conn.Invoke(r.t.Context(), ratelimitpb.RateLimitService_ShouldRateLimit_FullMethodName, raw, response)
}

// wireOf returns the bytes of a request with one entry, whose value may have any bytes.
func wireOf(t testing.TB, key, value string) []byte {
	t.Helper()
	place := strings.Repeat("#", len(value))
	wire, err := proto.Marshal(req(desc(key + "=" + place)))
	if err != nil {
		t.Fatal(err)
	}
	return append(wire[:len(wire)-len(place)], value...)
}

// post sends body to /json, and returns the status.
func (r *fixture) post(method, body string) int {
	w := httptest.NewRecorder()
	r.ServeHTTP(w, httptest.NewRequest(method, rls.Path, strings.NewReader(body)))
	return w.Code
}

const oneEach = "domain: d\ndescriptors:\n- {key: user, detailed_metric: true, rate_limit: {unit: hour, requests_per_unit: 1}}\n" +
	"- {key: path, value: /files/*, rate_limit: {unit: hour, requests_per_unit: 0}}\n"

// A value of any length and with any bytes has a bucket of its own, over gRPC and at /json.
func TestAnyValue(t *testing.T) {
	long := strings.Repeat("x", 100_000)
	inBubble(t, oneEach, func(t *testing.T, r *fixture) {
		for _, value := range []string{
			"", " ", "\x00", "\r\n", "*", "ö", "\xf6", "\xf7", "\ufffd", "a\xff\xfeb", "\xed\xa0\x80", long + "a",
			long + "b", long + "\xff",
		} {
			for _, want := range []string{"OK: OK 1/HOUR left 0", "OVER: OVER 1/HOUR left 0"} {
				if m, err := r.sendRaw(wireOf(t, "user", value)); err != nil || summarize(m) != want {
					t.Errorf("%.20q got %s, %v, want %s", value, summarize(m), err, want)
				}
			}
		}
		if m, err := r.sendRaw(wireOf(t, "path", "/files/\xff")); err != nil || summarize(m) != "OVER: OVER 0/HOUR left 0" {
			t.Errorf("a path that is not UTF-8 got %s, %v, want the limit of /files/*", summarize(m), err)
		}
		for i, c := range []struct {
			method, value string
			want          int
		}{{"POST", "\xf6", 429}, {"POST", "\xf8", 200}, {"POST", "\xf8", 429}, {"PUT", "kim", 200}, {"GET", "kim", 429}} {
			if got := r.post(c.method, `{"domain":"d","descriptors":[{"entries":[{"key":"user","value":"`+c.value+`"}]}]}`); got != c.want {
				t.Errorf("request %d at /json got %d, want %d", i, got, c.want)
			}
		}
	})
}

// Descriptors of any shape get a decision.
func TestAnyShape(t *testing.T) {
	inBubble(t, oneEach, func(t *testing.T, r *fixture) {
		deep := make([]string, 5000)
		for i := range deep {
			deep[i] = fmt.Sprintf("key-%d=", i)
		}
		r.run([]step{
			{req: req(desc()), want: "OK: OK"},
			{req: req(desc("=")), want: "OK: OK"},
			{req: inDomain(strings.Repeat("d", 10_000), desc("user=1")), want: "OK: OK"},
			{req: req(desc("user=twice"), desc("user=twice")), want: "OVER: OK 1/HOUR left 1 | OVER 1/HOUR left 0"},
			{req: req(withLimit(1, typepb.RateLimitUnit_DAY, desc())), want: "OK: OK 1/DAY left 0"},
			{req: req(withLimit(1, typepb.RateLimitUnit_DAY, desc(deep...))), want: "OK: OK 1/DAY left 0"},
			{req: req(withLimit(1, typepb.RateLimitUnit_DAY, desc(deep...))), want: "OVER: OVER 1/DAY left 0"},
			{req: req(withLimit(1, 7, desc("week=1"))), want: "OK: OK 1/WEEK left 0"},
		})
		for _, c := range r.Counts() {
			if len(c.Rule) > 200 {
				t.Errorf("a label of a metric has %d bytes", len(c.Rule))
			}
		}
	})
}

// Every override with a unit gets a decision at every node, with any hits, whenever they are sent.
func TestAnyNumbers(t *testing.T) {
	for _, algorithm := range []string{"token_bucket", "fixed_window"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, clustertest.Start(t, "a", "b").Node("a"), "domain: d\nalgorithm: "+algorithm+"\n")
			keys := 0
			for _, requests := range []uint32{0, 1, 999_999_937, math.MaxUint32} {
				for _, unit := range []typepb.RateLimitUnit{typepb.RateLimitUnit_SECOND, typepb.RateLimitUnit_YEAR} {
					for _, units := range []uint32{0, 1001, math.MaxUint32} {
						for _, n := range []uint64{0, 1, 1e9 + 1, math.MaxUint32, math.MaxInt64, math.MaxUint64} {
							keys++
							size := uint64(requests)
							if algorithm == "token_bucket" {
								size = min(size, 1e9)
							}
							one := withHits(n, every(units, withLimit(requests, unit, desc(fmt.Sprint("k=", keys)))))
							before := metadata.AppendToOutgoingContext(t.Context(), rls.CostsHeader, "before")
							m, err := r.client.ShouldRateLimit(before, req(one))
							if ok := m.GetOverallCode() == ratelimitpb.RateLimitResponse_OK; err != nil || ok != (max(n, 1) <= size) {
								t.Fatalf("%s: %v got %s, %v", algorithm, one, summarize(m), err)
							}
							r.call(req(one))
							r.call(req(refund(one)))
						}
					}
				}
			}
		})
	}
}

// A window above a billion counts exactly, and a huge late cost empties it.
func TestLargeWindow(t *testing.T) {
	inBubble(t, "domain: d\nalgorithm: fixed_window\ndescriptors:\n- {key: a, rate_limit: {unit: day, requests_per_unit: 4294967295}}\n",
		func(_ *testing.T, r *fixture) {
			r.run([]step{
				{req: hits(4e9, desc("a=1")), want: "OK: OK 4294967295/DAY left 294967295"},
				{req: hits(3e8, desc("a=1")), want: "OVER: OVER 4294967295/DAY left 294967295"},
				{req: hits(3e9, refund(desc("a=1"))), want: "OK: OK 4294967295/DAY left 3294967295"},
				{req: req(withHits(math.MaxUint64, desc("a=1"))), want: "OVER: OVER 4294967295/DAY left 0"},
				{req: req(desc("a=1")), want: "OVER: OVER 4294967295/DAY left 0"},
			})
		})
}

// A reporter records requests that failed without a decision.
type reporter struct {
	*cluster.Node
	capability.Meter // nil

	mu      sync.Mutex
	reports []string // guarded by mu
}

func (r *reporter) CountUnchecked(kind string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reports = append(r.reports, kind+": "+err.Error())
}

// wantOne requires exactly one new report of that kind, without "secret".
func (r *reporter) wantOne(t *testing.T, kind string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.reports) != 1 || !strings.HasPrefix(r.reports[0], kind+": ") || strings.Contains(r.reports[0], "secret") {
		t.Errorf("the reports are %q, want one of the kind %s", r.reports, kind)
	}
	r.reports = nil
}

func TestErrorsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		n := &reporter{Node: c.Node("a")}
		r := newFixtureWith(t, n.Node, rls.Config{Limiter: n, Meter: n, Ledger: n.Ledger(), Awaited: true})
		fails := func(ctx context.Context, kind string, q *ratelimitpb.RateLimitRequest) {
			t.Helper()
			if m, err := r.client.ShouldRateLimit(ctx, q); err == nil {
				t.Errorf("%s: the response is %s, want an error", kind, summarize(m))
			}
			time.Sleep(time.Second) // gRPC sends some errors before the service sees them
			n.wantOne(t, kind)
		}
		ctx, user := t.Context(), desc("user=secret")
		fails(ctx, "no-rules", req(user))
		r.Use(rules(t, oneEach))
		n.Ledger().SetLoading(true)
		fails(ctx, "not-ready", req(user))
		n.Ledger().SetLoading(false)
		fails(ctx, "bad-descriptors", inDomain("", user))
		fails(ctx, "bad-descriptors", req())
		fails(ctx, "bad-override", req(withLimit(1, typepb.RateLimitUnit_UNKNOWN, desc("user=secret"))))
		fails(ctx, "too-large", req(desc("user="+strings.Repeat("secret", 1<<20))))
		fails(metadata.AppendToOutgoingContext(ctx, rls.CostsHeader, "sometimes"), "bad-costs", req(user))
		for _, wire := range [][]byte{{0x12, 0x05, 0x00}, {0x12, 0x02, 0x0a, 0x05}} {
			if _, err := r.sendRaw(wire); err == nil {
				t.Errorf("% x got without an error", wire)
			}
			time.Sleep(time.Second)
			n.wantOne(t, "unreadable")
		}
		for kind, q := range map[string][2]string{
			"bad-method":      {http.MethodGet, ""},
			"bad-body":        {http.MethodPost, strings.Repeat(" ", 2<<20)},
			"unreadable":      {http.MethodPost, `{"hitsAddend": "secret"}`},
			"bad-descriptors": {http.MethodPost, `{"domain": "d"}`},
		} {
			if status := r.post(q[0], q[1]); status < 400 || status == http.StatusTooManyRequests {
				t.Errorf("%s got %d at /json", kind, status)
			}
			n.wantOne(t, kind)
		}

		silent := 0
		for c.Holder(keyOf(t, oneEach, "user", fmt.Sprint(silent))) != "b" {
			silent++
		}
		c.Freeze("b")
		soon, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		fails(soon, "undecided", req(desc(fmt.Sprint("user=", silent))))
		c.Thaw("b")
	})
}

func keyOf(t *testing.T, text, key, value string) string {
	t.Helper()
	entries := []descriptors.Entry{{Key: key, Value: value}}
	return rules(t, text).Domain("d").Match(entries).Key(entries)
}

// A request for a domain without rules is admitted, and reported with the domains that have rules.
func TestUnknownDomainIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &reporter{Node: clustertest.Start(t, "a").Node("a")}
		r := newFixtureWith(t, n.Node, rls.Config{Limiter: n, Meter: n, Rules: rules(t, "domain: e\n---\ndomain: d\n")})
		r.run([]step{
			{req: req(desc("user=secret")), want: "OK: OK"},
			{req: inDomain("typo"+strings.Repeat("o", 10_000), desc("user=secret")), want: "OK: OK"},
		})
		if got := fmt.Sprint(n.reports); !strings.Contains(got, `domain "typo`) || !strings.Contains(got, `["d" "e"]`) || len(got) > 400 {
			t.Errorf("the reports are %s, want a short one with the domain and the known ones", got)
		}
		n.wantOne(t, "unknown-domain")
	})
}

// Overrides with the same entries get a decision in any order, and each of them holds.
func TestOverridesOfOneKey(t *testing.T) {
	hourly := func(n uint32, entry string) *commonpb.RateLimitDescriptor {
		return withLimit(n, typepb.RateLimitUnit_HOUR, desc(entry))
	}
	for _, algorithm := range []string{"token_bucket", "fixed_window"} {
		inBubble(t, "domain: d\nalgorithm: "+algorithm+"\n", func(t *testing.T, r *fixture) {
			for i, tt := range []struct {
				req      *ratelimitpb.RateLimitRequest
				admitted int
			}{
				{req(hourly(5, "k=a"), hourly(2, "k=a")), 1}, // each descriptor is charged, as in Envoy's service
				{req(hourly(4, "k=b"), every(1, hourly(50, "k=b"))), 2},
				{req(hourly(5, "k=c"), hourly(0, "k=c")), 0},
				{req(every(24, hourly(3, "k=d")), hourly(5, "k=d")), 3},
				{req(every(24, hourly(100, "k=e")), hourly(5, "k=e")), 5},
				{req(every(24, hourly(100, "k=f")), hourly(5, "k=f"), every(24, hourly(4, "k=f"))), 2},
				{req(hourly(2, "k=g"), hourly(1, "k=h"), hourly(9, "k=g")), 1},
			} {
				for n := range tt.admitted + 1 {
					want := "OK: "
					if n == tt.admitted {
						want = "OVER: "
					}
					if got := r.send(tt.req); !strings.HasPrefix(got, want) {
						t.Errorf("%s, case %d: request %d got %s, want %s", algorithm, i, n+1, got, want)
					}
				}
			}
		})
	}
}

// An override replaces the whole rule, including shadow and quota mode.
func TestOverrideHasNoMode(t *testing.T) {
	const text = `domain: d
descriptors:
- {key: quota, quota_mode: true, rate_limit: {unit: hour, requests_per_unit: 9}}
- {key: shadow, shadow_mode: true, rate_limit: {unit: hour, requests_per_unit: 9}}
`
	inBubble(t, text, func(_ *testing.T, r *fixture) {
		r.run([]step{
			{
				req:  req(withLimit(0, typepb.RateLimitUnit_HOUR, desc("quota=1")), desc("quota=2")),
				want: "OVER: OVER 0/HOUR left 0 | OK 9/HOUR left 9",
			},
			{req: req(withLimit(0, typepb.RateLimitUnit_HOUR, desc("shadow=1"))), want: "OVER: OVER 0/HOUR left 0"},
		})
	})
}
