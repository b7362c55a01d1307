package billing

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/money"
)

// Tokens sums the kinds. Late usage does not count as another call.
func TestCountersByKind(t *testing.T) {
	var tallies Counters
	tallies.addToBoth("r", "m", "pro", "", &money.Counts{money.Input: 1, money.Cached: 2, money.CacheWrite: 4, money.Output: 8}, true)
	tallies.addToBoth("r", "m", "pro", "", &money.Counts{money.Output: 16}, false)
	tallies.addToBoth("r", "m", "pro", "fl\xffx", &money.Counts{money.Reasoning: 32, money.Searches: 3}, true)
	tallies.addToBoth("r", "m", "pro", strings.Repeat("x", 129), &money.Counts{money.Images: 1}, true)
	tallies.addToBoth("r", "m", "pro", "idle", &money.Counts{}, true)
	if diff := cmp.Diff([]figures.Tokens{
		{Route: "r", Model: "m", Tier: "pro", Calls: 4, Input: 7, Cached: 2, Output: 56},
	}, tallies.Tokens()); diff != "" {
		t.Errorf("tokens (-want +got):\n%s", diff)
	}
	of := func(serviceTier, kind string, n uint64) figures.Usage {
		return figures.Usage{Route: "r", Model: "m", Tier: "pro", ServiceTier: serviceTier, Kind: kind, Amount: n}
	}
	want := []figures.Usage{
		of("", "cache_write", 4), of("", "cached", 2), of("", "input", 1), of("", "output", 24),
		of("fl?x", "reasoning", 32), of("fl?x", "searches", 3), of("other", "images", 1),
	}
	if diff := cmp.Diff(want, tallies.Usage()); diff != "" {
		t.Errorf("usage (-want +got):\n%s", diff)
	}
}

// No usage is lost, and Usage agrees with Tokens.
func TestModelCardinalityIsBounded(t *testing.T) {
	var tallies Counters
	var clients sync.WaitGroup
	for client := range 4 {
		clients.Go(func() {
			for i := range 1000 {
				tallies.addToBoth("r", fmt.Sprint("m", i), "", fmt.Sprint("s", client, i), &money.Counts{money.Input: 1}, true)
			}
			tallies.Usage()
		})
	}
	clients.Wait()
	byKind, byTokens, total := map[string]uint64{}, map[string]uint64{}, uint64(0)
	for _, u := range tallies.Usage() {
		byKind[u.Model] += u.Amount
		total += u.Amount
	}
	for _, sum := range tallies.Tokens() {
		byTokens[sum.Model] = sum.Input
	}
	if diff := cmp.Diff(byTokens, byKind); diff != "" {
		t.Errorf("input by model (-Tokens +Usage):\n%s", diff)
	}
	if n := len(tallies.Usage()); n > 601 || len(byTokens) != 201 || total != 4000 {
		t.Errorf("%d series of %d models have %d tokens, want at most 601 of 201 with 4000", n, len(byTokens), total)
	}
}

func TestUnreportedGroupsByPathAndReason(t *testing.T) {
	var tallies Counters
	for i, why := range []unreported{uncounted, estimated, interrupted, pending, unrecorded, uncounted} {
		tallies.addUnreported("r", fmt.Sprint("/v1/jobs/job_", i), why)
	}
	of := func(reason string, calls uint64) figures.Unreported {
		return figures.Unreported{Route: "r", Path: "/v1/jobs/*", Reason: reason, Calls: calls}
	}
	want := []figures.Unreported{of("estimated", 1), of("interrupted", 1), of("pending", 1), of("uncounted", 2), of("unrecorded", 1)}
	if diff := cmp.Diff(want, tallies.Unreported()); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
	if tokens := tallies.Tokens(); len(tokens) > 0 {
		t.Errorf("calls without usage have the tokens %v", tokens)
	}
}

func TestPathCardinalityIsBounded(t *testing.T) {
	var tallies Counters
	for range 2 {
		for i := range 60 {
			tallies.addUnreported("r", fmt.Sprintf("/%c/%c", 'a'+i/26, 'a'+i%26), uncounted)
		}
	}
	for i := range 120 {
		tallies.addUnreported(fmt.Sprint("r", i), "/x", uncounted)
	}
	got := map[string]uint64{}
	for _, u := range tallies.Unreported() {
		got[u.Route+" "+u.Path] = u.Calls
	}
	if len(got) != 51+100 || got["r /a/a"] != 2 || got["r other"] != 20 || got["r98 /x"] != 1 || got["other /x"] != 21 {
		t.Errorf("%d series: %v", len(got), got)
	}
}

func TestPathPattern(t *testing.T) {
	for path, want := range map[string]string{
		"":                                 "/",
		"//v1//Chat/Completions/":          "/v1/Chat/Completions",
		"/v1/messages/count_tokens":        "/v1/messages/count_tokens",
		"/v1/responses/resp_67cc/cancel":   "/v1/responses/*/cancel",
		"/v1/threads/thread_aXQbTZ/runs":   "/v1/threads/*/runs",
		"/v2alpha1/jobs/v12345678":         "/v2alpha1/jobs/*",
		"/v1/jobs/v1f3a":                   "/v1/jobs/*",
		"/v1beta/cachedContents":           "/v1beta/cachedContents",
		"/v1beta/models/gemini-pro:embed":  "/v1beta/models/*:embed",
		"/v1beta/models/veo-3.0%3Apredict": "/v1beta/models/*:predict",
		"/v1/models/models/infer":          "/v1/models/*/infer",
		"/v1/images:annotate":              "/v1/images:annotate",
		"/openai/deployments/prod/chat":    "/openai/deployments/*/chat",
		"/model/amazon.nova-v1:0/converse": "/model/*/converse",
		"/model/arn%3Aaws%3Ax%2Fy/invoke":  "/model/*/invoke",
		"/v1/\xff/%ff/%zz/模型":              "/v1/*/*/*/*",
		"/" + strings.Repeat("a", 33):      "/*",
		strings.Repeat("/a", 65):           "other",

		"/v1beta1/projects/acme/locations/global/publishers/google/models/imagen:predictLongRunning": "/v1beta1/projects/*/locations/*/publishers/google/models/*:predictLongRunning",
	} {
		if got := pathPattern(path); got != want {
			t.Errorf("pathPattern(%q) = %q, want %q", path, got, want)
		}
	}
}

// Any path has a short pattern of plain characters.
func FuzzPathPattern(f *testing.F) {
	f.Add("/v1beta/models/a%2Fb:predict")
	f.Add("\xff:/%:A/:x/%0a")
	plain := regexp.MustCompile(`^(other|/[\w*:/-]{0,127})$`)
	f.Fuzz(func(t *testing.T, path string) {
		if got := pathPattern(path); !plain.MatchString(got) {
			t.Errorf("pathPattern(%q) = %q", path, got)
		}
	})
}

func (t *Counters) addToBoth(route, model, tier, serviceTier string, c *money.Counts, isCall bool) {
	t.addUsage(route, model, tier, serviceTier, c, c, isCall)
}
