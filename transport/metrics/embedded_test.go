package metrics_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// A service registers its embedded node's metrics with its own.
func ExampleOfFleet() {
	ctx := context.Background()
	fleet, err := noria.Start(ctx, noria.Config{Name: "orders-1", Listen: "127.0.0.1:0"})
	if err != nil {
		log.Fatal(err)
	}
	defer fleet.Close()
	registry := prometheus.NewRegistry() // or prometheus.DefaultRegisterer
	registry.MustRegister(metrics.OfFleet(fleet))

	limiter := fleet.NamedLimiter("tenant", "2/h")
	for range 3 {
		limiter.Allow(ctx, "tenant:42")
	}
	all, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, family := range all {
		if family.GetName() != "noria_decisions_total" {
			continue
		}
		for _, m := range family.GetMetric() {
			fmt.Println(m.GetLabel()[0].GetValue(), m.GetLabel()[1].GetValue(), m.GetCounter().GetValue())
		}
	}
	// Output:
	// 2/h allowed 2
	// 2/h denied 1
}

// namedDecisions checks two named limits, an unnamed one, and a dry run.
func namedDecisions(t *testing.T) *dto.MetricFamily {
	t.Helper()
	f, err := noria.Start(t.Context(), noria.Config{Listen: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.OfFleet(f))
	for _, name := range []string{"login", "login", "signup"} {
		f.NamedLimiter(name, "1/h").Allow(t.Context(), "ann")
	}
	f.Check(t.Context(), bucket.Request{Key: noria.Key("ann", "10.0.0.1"), Limit: bucket.MustParseLimit("1/h"), Cost: 1})
	limits, err := f.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{{Name: "trial", Limit: "1/h", DryRun: true}}})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		limits.HTTP(http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
	}
	all, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(all, func(f *dto.MetricFamily) bool { return f.GetName() == "noria_named_decisions_total" })
	if i < 0 {
		t.Fatal("no decisions by name")
	}
	return all[i]
}

// Equal limits are distinguished by name, and keys never become labels.
func TestDecisionsByName(t *testing.T) {
	got := map[string]float64{}
	for _, m := range namedDecisions(t).GetMetric() {
		got[m.GetLabel()[0].GetValue()+" "+m.GetLabel()[1].GetValue()] += m.GetCounter().GetValue()
	}
	want := map[string]float64{
		"login allowed": 1, "login denied": 1, "signup allowed": 1, "signup denied": 0,
		"trial allowed": 1, "trial denied": 0, "trial shadow": 2,
	}
	if !maps.Equal(got, want) {
		t.Errorf("decisions by name = %v, want %v", got, want)
	}
}

func TestOfFleetWithoutNode(t *testing.T) {
	f, err := noria.Start(t.Context(), noria.Config{Listen: "nowhere", Logger: slog.New(slog.DiscardHandler)})
	if err == nil {
		t.Fatal("a node listens nowhere")
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.OfFleet(f))
	f.NamedLimiter("login", "1/h").Allow(t.Context(), "k")
	all, err := registry.Gather()
	if err != nil || len(all) == 0 {
		t.Errorf("Gather returns %d families, %v", len(all), err)
	}
}

// Server-only packages would double the size of a service that uses OfFleet.
func TestNoHeavyDependencies(t *testing.T) {
	testtier.Slow(t)
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	for pkg := range strings.Lines(string(out)) {
		for _, heavy := range []string{
			"noria/transport/gateway", "noria/transport/rls", "noria/transport/api", "cel-go", "tiktoken-go", "envoyproxy",
		} {
			if strings.Contains(pkg, heavy) {
				t.Errorf("package metrics imports %s", pkg)
			}
		}
	}
}

// Each request that a dry run would have rejected is in exactly one series, and OnDryRun takes no
// denial of a policy's shadow limit from OnDecision.
func TestShadowDenialsAreCountedOnce(t *testing.T) {
	ofPolicy := func(t *testing.T, f *noria.Fleet) func(http.Handler) http.Handler {
		r, err := rules.OpenBytes(t.Context(), f, "noria.yaml", []byte("limits: {trial: {limit: 2/h, shadow: true}}\nroutes: {api: {limits: trial}}"))
		if err != nil {
			t.Fatal(err)
		}
		wrap, err := middleware.HTTP(middleware.Config{Checker: f}, r.StrictLimits)
		if err != nil {
			t.Fatal(err)
		}
		return wrap
	}
	ofRule := func(t *testing.T, f *noria.Fleet) func(http.Handler) http.Handler {
		m, err := f.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{{Name: "trial", Limit: "2/h", DryRun: true}}})
		if err != nil {
			t.Fatal(err)
		}
		return m.HTTP
	}
	ofNamedPolicy := func(t *testing.T, f *noria.Fleet) func(http.Handler) http.Handler {
		f.NamedLimiter("trial", "2/h")
		return ofPolicy(t, f)
	}
	byName := map[string]float64{"noria_named_decisions_total trial shadow": 8, "OnDryRun": 8}
	for name, c := range map[string]struct {
		open func(*testing.T, *noria.Fleet) func(http.Handler) http.Handler
		want map[string]float64
	}{
		"policy":                       {ofPolicy, map[string]float64{"noria_decisions_total 2/h denied": 8, "OnDecision": 8, "OnDryRun": 8}},
		"rule":                         {ofRule, byName},
		"policy with a limiter's name": {ofNamedPolicy, byName},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, registry, got := noriatest.Start(t), prometheus.NewRegistry(), map[string]float64{}
			registry.MustRegister(metrics.OfFleet(f))
			f.OnDecision(func(_ string, _ noria.Limit, d noria.Decision, _ time.Duration) {
				if !d.Allowed {
					got["OnDecision"]++
				}
			})
			f.OnDryRun(func(string, noria.Limit, noria.Decision, time.Duration) { got["OnDryRun"]++ })
			h := c.open(t, f)(http.NotFoundHandler())
			for range 10 {
				h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
			}
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			for _, family := range families {
				for _, m := range family.GetMetric() {
					labels, n := m.GetLabel(), m.GetCounter().GetValue()
					if strings.HasSuffix(family.GetName(), "decisions_total") && n > 0 && labels[1].GetValue() != "allowed" {
						got[family.GetName()+" "+labels[0].GetValue()+" "+labels[1].GetValue()] += n
					}
				}
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("%s: got %v, want %v", name, got, c.want)
			}
		})
	}
}
