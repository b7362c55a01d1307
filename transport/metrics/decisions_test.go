package metrics_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/metrics"
)

// A Moment is a snapshot of a node's statistics. A request is Undecided if its holder gave no
// decision in time, and TooLate if it would have to wait longer than it allows.

// scripted is a Limiter whose decisions depend on the last part of the key.
type scripted struct{ capability.Limiter }

func (scripted) Check(_ context.Context, r bucket.Request) (bucket.Decision, error) {
	switch d := (bucket.Decision{Node: "a"}); r.Key[strings.LastIndexByte(r.Key, '/')+1:] {
	case "here":
		d.Allowed = true
		return d, nil
	case "there":
		d.Allowed, d.Node = true, "b"
		return d, nil
	case "lease":
		d.Allowed, d.Source = true, bucket.FromLease
		return d, nil
	case "denial":
		d.Source = bucket.FromDenial
		return d, nil
	case "late":
		d.Degraded, d.Undecided = true, true
		return d, nil
	case "queued":
		d.TooLate = true
		return d, nil
	case "lost":
		d.Allowed, d.Degraded = true, true
		return d, nil
	default:
		return d, cluster.ErrNotReady
	}
}

func (s scripted) CheckAll(ctx context.Context, rs []bucket.Request) (ds bucket.Decisions, err error) {
	for _, r := range rs {
		d, err := s.Check(ctx, r)
		if err != nil {
			return nil, err
		}
		ds = append(ds, d)
	}
	return ds, nil
}

func (scripted) Settle(_ context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	results := make([]bucket.Settled, len(s))
	for i := range s {
		results[i].Known = s[i].ID != "gone"
	}
	return results, nil
}

func (s scripted) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return s.Check(ctx, r)
}

func (s scripted) Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return s.Check(ctx, r)
}

func (s scripted) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	for _, c := range checks {
		c.Decision, c.Err = s.Check(ctx, c.Request)
		c.Took = 3 * time.Second
	}
}

// Batched checks count like single ones, with the limiter's own durations.
func TestCheckEachIsCounted(t *testing.T) {
	keys := []string{"ip/here", "ip/there", "user/lease", "user/denial", "user/lost", "user/lost", "ip/"}
	count := func(run func(metrics.Limiter)) (string, float64) {
		d := metrics.NewDecisions("a")
		run(d.Limiter("redis", scripted{}, firstPart))
		m := fullSnapshot()
		m.Decisions = d
		var text strings.Builder
		took := 0.0
		all, err := metrics.New(func() *metrics.Moment { return m }).Registry(d).Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range all {
			for _, one := range f.GetMetric() {
				switch f.GetName() {
				case "noria_decisions_total", "noria_check_errors_total":
					fmt.Fprintln(&text, one)
				case "noria_check_duration_seconds":
					fmt.Fprintln(&text, one.GetLabel(), one.GetHistogram().GetSampleCount())
					took += one.GetHistogram().GetSampleSum()
				}
			}
		}
		return text.String(), took
	}
	want, _ := count(func(l metrics.Limiter) {
		for _, key := range keys {
			_, _ = l.Check(t.Context(), bucket.Request{Key: key, Cost: 1})
		}
	})
	got, took := count(func(l metrics.Limiter) {
		var checks []*cluster.SingleCheck
		for _, key := range keys {
			checks = append(checks, &cluster.SingleCheck{Request: bucket.Request{Key: key, Cost: 1}})
		}
		l.CheckEach(t.Context(), checks)
		if d := checks[1].Decision; !d.Allowed || d.Node != "b" || !errors.Is(checks[6].Err, cluster.ErrNotReady) {
			t.Errorf("the decisions are not those of the limiter: %+v, %v", d, checks[6].Err)
		}
	})
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-Check +CheckEach):\n%s", diff)
	}
	if took != 3*6 {
		t.Errorf("the durations of 6 checks of 3 s each add up to %v s", took)
	}
}

// exercise calls every method of m's limiters.
func exercise(t *testing.T, m *metrics.Moment) {
	t.Helper()
	ctx := t.Context()
	l := m.Decisions.Limiter("gateway", scripted{}, firstPart)
	for _, key := range []string{"ip/here", "ip/there", "user/lease", "user/denial", "user/lost", "user/lost"} {
		if _, err := l.Check(ctx, bucket.Request{Key: key, Cost: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := l.Check(ctx, bucket.Request{Key: "ip/here"}); err != nil { // takes nothing, so it is not counted
		t.Fatal(err)
	}
	if _, err := l.CheckAll(ctx, []bucket.Request{{Key: "ip/here", Cost: 1}, {Key: "user/denial", Cost: 1}}); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Check(ctx, bucket.Request{Key: "ip/", Cost: 1}); !errors.Is(err, cluster.ErrNotReady) {
		t.Fatalf("Check returns %v, want what the limiter says", err)
	}
	if _, err := l.Settle(ctx, bucket.Settlement{ID: "1"}, bucket.Settlement{ID: "2", Renew: 1},
		bucket.Settlement{ID: "gone"}); err != nil {
		t.Fatal(err)
	}
	if _, err := l.GiveBack(ctx, bucket.Request{Key: "ip/here", Cost: 1}); err != nil {
		t.Fatal(err)
	}
	h := m.Requests.HTTP("api", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/check", nil))
	grpcCall(t, m.Requests)
}

func grpcCall(t *testing.T, r *metrics.Requests) {
	t.Helper()
	s := grpc.NewServer(r.GRPC()...)
	defer s.Stop()
	callHealth(t, s)
}

func firstPart(key string) string {
	limit, _, _ := strings.Cut(key, "/")
	return limit
}

func TestDecisions(t *testing.T) {
	m := fullSnapshot()
	exercise(t, m)
	collector := metrics.New(func() *metrics.Moment { return m })
	err := testutil.CollectAndCompare(collector, strings.NewReader(`
# HELP noria_decisions_total Rate limit decisions, by entry point (way), policy limit (ad-hoc if supplied in the request, other beyond 200), outcome (allowed; denied; uncharged if another limit denied the request), and source (holder, lease, denial, degraded).
# TYPE noria_decisions_total counter
noria_decisions_total{limit="ip",outcome="allowed",source="holder",way="gateway"} 2
noria_decisions_total{limit="ip",outcome="denied",source="holder",way="gateway"} 0
noria_decisions_total{limit="ip",outcome="uncharged",source="holder",way="gateway"} 1
noria_decisions_total{limit="user",outcome="allowed",source="holder",way="gateway"} 0
noria_decisions_total{limit="user",outcome="allowed",source="lease",way="gateway"} 1
noria_decisions_total{limit="user",outcome="allowed",source="degraded",way="gateway"} 2
noria_decisions_total{limit="user",outcome="denied",source="denial",way="gateway"} 2
noria_decisions_total{limit="user",outcome="denied",source="holder",way="gateway"} 0
# HELP noria_check_errors_total Requests that failed without a decision, by gRPC code: Canceled if the client disconnected, Unavailable if the node is not ready, others mostly for an invalid request or token. Many clients fail open on these errors.
# TYPE noria_check_errors_total counter
noria_check_errors_total{code="Unavailable",way="gateway"} 1
# HELP noria_settlements_total Reservation settlements, by result: settled, renewed, or unknown if the reservation did not exist or had expired.
# TYPE noria_settlements_total counter
noria_settlements_total{result="renewed",way="gateway"} 1
noria_settlements_total{result="settled",way="gateway"} 1
noria_settlements_total{result="unknown",way="gateway"} 1
# HELP noria_grpc_calls_total Completed gRPC calls; a stream counts as one call.
# TYPE noria_grpc_calls_total counter
noria_grpc_calls_total{code="NotFound",method="/grpc.health.v1.Health/Check"} 1
`), "noria_decisions_total", "noria_check_errors_total", "noria_settlements_total", "noria_grpc_calls_total")
	if err != nil {
		t.Error(err)
	}
	if got, want := m.Decisions.Totals(), (metrics.Totals{Allowed: 5, Denied: 2, Degraded: 2}); got != want {
		t.Errorf("Totals returns %+v, want %+v", got, want)
	}
}

func TestQueuingIsNotDenied(t *testing.T) {
	d := metrics.NewDecisions("a")
	l, queuing := d.Limiter("gateway", scripted{}, firstPart), capability.WithQueuing(t.Context())
	queued := bucket.Request{Key: "all/queued", Cost: 1}
	_, _ = l.Check(queuing, queued)
	_, _ = l.CheckAll(queuing, []bucket.Request{queued, {Key: "ip/here", Cost: 1}})
	if got := d.Totals(); got != (metrics.Totals{}) {
		t.Errorf("waiting requests count as %+v, expected nothing", got)
	}
	_, _ = l.CheckAll(queuing, []bucket.Request{queued, {Key: "user/denial", Cost: 1}})
	_, _ = l.Check(t.Context(), queued)
	if got := d.Totals(); got != (metrics.Totals{Denied: 2}) {
		t.Errorf("two rejected requests count as %+v", got)
	}
}

// Latency is recorded in classic and native histograms. Only the final HTTP status counts.
func TestDurations(t *testing.T) {
	counts := map[string]uint64{}
	for _, f := range gather(t) {
		for _, one := range f.GetMetric() {
			name := f.GetName()
			for _, l := range one.GetLabel() {
				name += " " + l.GetValue()
			}
			if h := one.GetHistogram(); h != nil {
				counts[name] = h.GetSampleCount()
				if f.GetName() == "noria_check_duration_seconds" &&
					(h.Schema == nil || len(h.GetPositiveSpan()) == 0 || len(h.GetBucket()) == 0) {
					t.Errorf("%s has no native histogram, or no buckets: %v", name, h)
				}
				continue
			}
			counts[name] = uint64(one.GetCounter().GetValue())
		}
	}
	for name, want := range map[string]uint64{
		"noria_check_duration_seconds local": 5, "noria_check_duration_seconds forwarded": 1, "noria_check_duration_seconds degraded": 2,
		"noria_http_requests_total 429 api": 1, "noria_http_request_duration_seconds api": 1,
		"noria_peer_round_trip_seconds b checks": 12,
	} {
		if got := counts[name]; got != want {
			t.Errorf("%s counts %d, want %d", name, got, want)
		}
	}
}

func TestLimitLabelCardinalityIsBounded(t *testing.T) {
	d := metrics.NewDecisions("a")
	named, adhoc := d.Limiter("gateway", scripted{}, firstPart), d.Limiter("http", scripted{}, nil)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range 3 * metrics.MaxLimits {
				key := fmt.Sprintf("limit-%d/here", (i*7+g)%(3*metrics.MaxLimits))
				_, _ = named.Check(t.Context(), bucket.Request{Key: key, Cost: 1})
				_, _ = adhoc.Check(t.Context(), bucket.Request{Key: key, Cost: 1})
			}
		})
	}
	wg.Wait()
	if got, want := d.Totals().Allowed, uint64(2*8*3*metrics.MaxLimits); got != want {
		t.Errorf("%d decisions counted, want %d", got, want)
	}
	names := map[string]map[string]bool{"gateway": {}, "http": {}}
	m := fullSnapshot()
	m.Decisions = d
	all, err := metrics.New(func() *metrics.Moment { return m }).Registry().Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if f.GetName() != "noria_decisions_total" {
			continue
		}
		for _, one := range f.GetMetric() {
			names[labelOf(one, "way")][labelOf(one, "limit")] = true
		}
	}
	if n := len(names["gateway"]); n != metrics.MaxLimits+1 || !names["gateway"][metrics.Other] {
		t.Errorf("%d limits of the gateway are counted separately, want %d, one of them other", n, metrics.MaxLimits+1)
	}
	if n := len(names["http"]); n != 1 || !names["http"][metrics.AdHoc] {
		t.Errorf("limits that come with requests are counted as %v, want as ad-hoc alone", names["http"])
	}
}

func labelOf(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

func TestLimitOfKeys(t *testing.T) {
	for _, c := range []struct{ key, limit, domain string }{
		{"2:ip9:192.0.2.1", "ip", ""},
		{"2:ip", "ip", ""},
		{"43#abc", "", ""},
		{"", "", ""},
		{"7:ip", "", ""},
		{"user:42", "", ""},
		{"99999999999999999999:x", "", ""},
		{"rls6:domain3:key5:value", "", "domain"},
		{"rls#abc", "", ""},
		{"rls9:domain", "", ""},
		{"rls-1:x", "", ""},
	} {
		if got := policy.LimitOf(c.key); got != c.limit {
			t.Errorf("policy.LimitOf(%q) is %q, want %q", c.key, got, c.limit)
		}
		if got := descriptors.DomainOf(c.key); got != c.domain {
			t.Errorf("descriptors.DomainOf(%q) is %q, want %q", c.key, got, c.domain)
		}
	}
}

// Counting should not allocate.
func BenchmarkCount(b *testing.B) {
	ctx, r := context.Background(), bucket.Request{Key: "ip/here", Cost: 1}
	b.Run("alone", func(b *testing.B) {
		l := metrics.NewDecisions("a").Limiter("redis", scripted{}, nil)
		b.ReportAllocs()
		for b.Loop() {
			_, _ = l.Check(ctx, r)
		}
	})
	b.Run("together", func(b *testing.B) {
		l := metrics.NewDecisions("a").Limiter("redis", scripted{}, nil)
		checks := make([]*cluster.SingleCheck, 16)
		for i := range checks {
			checks[i] = &cluster.SingleCheck{Request: r}
		}
		b.ReportAllocs()
		for sent := 0; sent < b.N; sent += len(checks) {
			l.CheckEach(ctx, checks)
		}
	})
}

// Zero-cost requests count too, unlike other degraded decisions.
func TestUndecidedIsCounted(t *testing.T) {
	d := metrics.NewDecisions("a")
	l := d.Limiter("rls", scripted{}, firstPart)
	for _, r := range []bucket.Request{
		{Key: "ip/late", Cost: 1}, {Key: "ip/late"}, {Key: "ip/lost", Cost: 1}, {Key: "user/denial", Cost: 1},
	} {
		_, _ = l.Check(t.Context(), r)
	}
	m := fullSnapshot()
	m.Decisions = d
	all, err := metrics.New(func() *metrics.Moment { return m }).Registry(d).Gather()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range all {
		for _, one := range f.GetMetric() {
			if f.GetName() == "noria_decisions_undecided_total" {
				got = append(got, fmt.Sprint(one.GetLabel()[0].GetValue(), "=", one.GetCounter().GetValue()))
			}
		}
	}
	if want := "ip=2 user=0"; strings.Join(got, " ") != want {
		t.Errorf("undecided requests by limit: %v, want %s", got, want)
	}
}
