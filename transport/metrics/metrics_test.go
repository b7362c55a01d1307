package metrics_test

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/peer"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

func fullSnapshot() *metrics.Moment {
	sizes := peer.Histogram{Bounds: []float64{1, 2}, Counts: []uint64{3, 4, 5}, Sum: 30}
	return &metrics.Moment{
		Node: cluster.Status{
			Ready: true, Deciding: true, Policy: "00c0ffee00c0ffee", Policies: 1,
			Members: []cluster.MemberStatus{{ID: "a", Role: cluster.RoleHolder}}, State: &cluster.StateStatus{},
		},
		Stats:     cluster.Stats{Ring: 16384, Gossip: gossip.Health{Score: 1}, MaxKeys: 10, MaxReservations: 10},
		Peers:     peer.Stats{MaxQueue: 5, Peers: []peer.LinkStats{{ID: "b", State: "open", RoundTrips: sizes, Batches: sizes}}},
		Decisions: metrics.NewDecisions("a"),
		Gateway:   &figures.Gateway{},
		Tokens: []figures.Tokens{
			{Route: "chat", Model: "m", Tier: "free", Calls: 1, Input: 30, Cached: 10, Output: 5, Money: 1_500_000_000},
		},
		Reloads:  &metrics.Reloads{OK: 1},
		RLS:      &metrics.RLS{Counts: []figures.Hits{{Rule: "d\xff.user", Allowed: 1}}},
		Requests: metrics.NewRequests(),
		Shed:     shed.NewGate(shed.Config{}).Stats(),
		Ports:    []metrics.Port{{Name: "api", Open: 1}},

		Certificates: []metrics.Certificate{{Setting: "peer-cert", File: "a\xff.crt", Ends: time.Now()}},

		Usage:      []figures.Usage{{Route: "chat", Model: "m", Tier: "free", ServiceTier: "flex", Kind: "reasoning", Amount: 7}},
		Unreported: []figures.Unreported{{Route: "chat", Path: "/v1/jobs/*", Reason: "uncounted", Calls: 2}},
		Schedulers: []schedule.Stats{busyScheduler()},
		Thresholds: &figures.Thresholds{Fired: []figures.Fired{{Limit: "team", Percent: 80, Count: 1}}},

		UpstreamRequests: []figures.UpstreamRequests{{Route: "chat", Upstream: "paygo", Status: "2xx", Count: 3}},
	}
}

// gather returns the metrics of fullSnapshot after using each counter.
func gather(t *testing.T) []*dto.MetricFamily {
	t.Helper()
	m := fullSnapshot()
	exercise(t, m)
	all, err := metrics.New(func() *metrics.Moment { return m }).Registry(m.Decisions, m.Requests).Gather()
	if err != nil {
		t.Fatalf("gather: %v", err)
	}
	all = append(all, namedDecisions(t)) // only an embedded node has them
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool { return !strings.HasPrefix(f.GetName(), "noria_") })
}

func TestLint(t *testing.T) {
	problems, err := promlint.NewWithMetricFamilies(gather(t)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

// docs/reference/metrics.md must match the exported metrics. Run with -update to rewrite it.
func TestPage(t *testing.T) {
	exported := map[string]*dto.MetricFamily{}
	for _, f := range gather(t) {
		exported[f.GetName()] = f
	}
	var rows strings.Builder
	for _, m := range metrics.All() {
		f := exported[m.Name]
		delete(exported, m.Name)
		if f == nil {
			t.Errorf("%s is in a table and not exported", m.Name)
			continue
		}
		if got := strings.ToLower(f.GetType().String()); got != string(m.Kind) {
			t.Errorf("%s is exported as a %s, and is a %s in its table", m.Name, got, m.Kind)
		}
		if f.GetHelp() != m.Help {
			t.Errorf("%s is exported with %q, and has %q in its table", m.Name, f.GetHelp(), m.Help)
		}
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		if diff := cmp.Diff(slices.Sorted(slices.Values(m.Labels)), labels); diff != "" && len(m.Labels)+len(labels) > 0 {
			t.Errorf("labels of %s, in its table and as exported:\n%s", m.Name, diff)
		}
		shown := "`" + strings.Join(m.Labels, "` `") + "`"
		if len(m.Labels) == 0 {
			shown = ""
		}
		fmt.Fprintf(&rows, "| `%s` | %s | %s | %s |\n", m.Name, m.Kind, shown, m.Help)
	}
	for name := range exported {
		t.Errorf("%s is exported and in no table", name)
	}
	want := []byte(page + rows.String() + "\n" + after)
	if *update {
		if err := os.WriteFile("../../docs/reference/metrics.md", want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("docs/reference/metrics.md is not what the code exports: run go test ./transport/metrics -run TestPage -update\n%s",
			cmp.Diff(string(want), string(got)))
	}
}

const page = `# Metrics

Each node serves Prometheus metrics at ` + "`/metrics`" +
	` on its admin port, and can also export them over OTLP. For a dashboard and alerts,
see ` + "`cmd/noria/deploy/grafana`" + ` and ` + "`cmd/noria/deploy/prometheus`" + `.

[How Noria works](../start/how-it-works.md#terms) defines holder, heir and partition. The ` + "`way`" + ` label
is the entry point: the protocol or library through which a request arrived.

A label value with control characters is quoted and escaped. Label cardinality is bounded, and keys are never labels:

- Up to 200 policy limits are tracked per API; the rest are reported as ` + "`other`" + `.
- Up to 200 model and caller tier pairs are tracked per route.
- Up to 10,000 Envoy rate limit service rules are tracked, to bound ` + "`detailed_metric`" + `.
- Up to 1,000 schedulers are tracked, each from its first request. Tenants are labeled by rank, not by name.
  Shares, learned limits and pauses cover the 20 most recently used keys per scheduler and node.
- Peers are cluster members. Methods, codes and results are fixed sets.

If you embed a node, register ` + "`metrics.OfFleet(fleet)`" + `. ` + "`way`" + ` is then ` + "`embedded`" + `, and ` +
	"`limit`" + ` is the limit string, such as ` + "`100/s`" + `.

The three duration histograms are also native histograms when Prometheus scrapes protobuf (` + "`scrape_native_histograms: true`" + `).
Other scrapers get classic buckets.

| name | type | labels | meaning |
|---|---|---|---|
`

const after = `The Go client library adds ` + "`go_*`" + ` and ` + "`process_*`" + ` metrics.

This page is generated by ` + "`go test ./transport/metrics -run TestPage -update`" + `. Without ` + "`-update`" +
	`, the test fails if the page is out of date.

## LLM usage

` + "`noria_llm_usage_total`" + ` counts the same tokens as ` + "`noria_llm_tokens_total`" +
	` in more detail, so do not sum the two. For background work,
` + "`noria_llm_tokens_total`" + ` records the estimate and any excess, while ` + "`noria_llm_usage_total`" +
	` records the usage once it passes through the gateway.
A series appears when its kind first occurs.
Once a route has 400 combinations of model, tier and service tier, new ones use the service tier ` + "`other`" + `.

| kind | counts |
|---|---|
| ` + "`input`" + `, ` + "`output`" + ` | tokens not counted under another kind |
| ` + "`cached`" + ` | input tokens read from a cache |
| ` + "`cache_write`" + `, ` + "`cache_write_long`" + ` | input tokens written to a cache: for minutes, or for an hour or more |
| ` + "`input_audio`" + `, ` + "`output_audio`" + ` | audio tokens |
| ` + "`reasoning`" + ` | reasoning output tokens |
| ` + "`seconds`" + ` | seconds of audio or video |
| ` + "`images`" + ` | generated images |
| ` + "`searches`" + ` | searches run by the provider |

## Calls without reported usage

In the ` + "`path`" + ` label of ` + "`noria_llm_unreported_total`" + `, ` + "`*`" +
	` replaces anything that looks like an ID or model name, as in
` + "`/v1beta/models/*:predict`" + `. Paths beyond the first 50 per route, or longer than 128 bytes, are reported as ` + "`other`" + `.

[LLM metering](llm-metering.md#charges) explains each ` + "`reason`" + ` and how these calls are charged.

The ` + "`NoriaUsageNotReported`" + ` alert covers ` + "`estimated`" + `, ` + "`uncounted`" + ` and ` +
	"`unrecorded`" + `. It fires on three calls in an hour with the same route, path and reason, summed across all gateways.
`

func TestHelpAndLabelsAreWellFormed(t *testing.T) {
	name := regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
	seen := map[string]bool{}
	for _, m := range metrics.All() {
		if seen[m.Name] {
			t.Errorf("%s is there twice", m.Name)
		}
		seen[m.Name] = true
		if !strings.HasSuffix(m.Help, ".") || strings.Contains(m.Help, "|") || len(m.Help) < 15 {
			t.Errorf("%s: help is %q, want a sentence without |", m.Name, m.Help)
		}
		for _, l := range m.Labels {
			if !name.MatchString(l) {
				t.Errorf("%s: label %q", m.Name, l)
			}
		}
	}
}

func TestInvalidUTF8LabelsAreSanitized(t *testing.T) {
	var page bytes.Buffer
	for _, f := range gather(t) {
		if _, err := expfmt.MetricFamilyToText(&page, f); err != nil {
			t.Fatal(err)
		}
	}
	if want := `noria_rls_hits_total{result="ok",rule="d?.user"} 1`; !strings.Contains(page.String(), want) {
		t.Errorf("no line %s in\n%s", want, page.String())
	}
}

// Each token of a model is counted as exactly one kind, because each kind has its own price.
func TestTokens(t *testing.T) {
	for _, f := range gather(t) {
		if f.GetName() != "noria_llm_tokens_total" {
			continue
		}
		got := map[string]float64{}
		for _, m := range f.GetMetric() {
			got[m.GetLabel()[0].GetValue()] = m.GetCounter().GetValue()
		}
		if diff := cmp.Diff(map[string]float64{"input": 20, "cached": 10, "output": 5}, got); diff != "" {
			t.Errorf("tokens by kind (-want +got):\n%s", diff)
		}
		return
	}
	t.Error("no tokens are exported")
}

func TestUsageAndUnreported(t *testing.T) {
	var page bytes.Buffer
	for _, f := range gather(t) {
		if _, err := expfmt.MetricFamilyToText(&page, f); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		`noria_llm_usage_total{kind="reasoning",model="m",route="chat",service_tier="flex",tier="free"} 7`,
		`noria_llm_unreported_total{path="/v1/jobs/*",reason="uncounted",route="chat"} 2`,
	} {
		if !strings.Contains(page.String(), want+"\n") {
			t.Errorf("no line %s in\n%s", want, page.String())
		}
	}
}

func TestPageHasKinds(t *testing.T) {
	for k := range money.Kinds {
		if !strings.Contains(after, "`"+k.String()+"`") {
			t.Errorf("the page does not explain the kind %s", k)
		}
	}
}

// Control characters in a label are escaped, and no other text gives the same series.
func TestLabelsHaveNoControlCharacters(t *testing.T) {
	m := fullSnapshot()
	m.Tokens = nil
	for _, model := range []string{"a\x1b[2J", "a\a[2J", `"a\x1b[2J"`, `a\x1b[2J`, "a\u0085"} {
		m.Tokens = append(m.Tokens, figures.Tokens{Route: "chat", Model: model, Calls: 1})
	}
	all, err := metrics.New(func() *metrics.Moment { return m }).Registry().Gather()
	if err != nil {
		t.Fatalf("gather: %v", err)
	}
	for _, family := range all {
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				if strings.ContainsFunc(label.GetValue(), unicode.IsControl) {
					t.Errorf("%s has the label %s=%q", family.GetName(), label.GetName(), label.GetValue())
				}
			}
		}
	}
}
