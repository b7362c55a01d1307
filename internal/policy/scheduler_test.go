package policy

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
)

// A scheduler queues requests fairly among tenants. Place returns a request's queue, tenant, weight
// and priority. Spare is the fraction of a limit that low-priority requests leave unused, and a
// limit learns its amount from the provider's rate limit headers. Warnings and DoubtTier return
// warnings. A Namesake is a token or proxy identity whose ID collides with an API key's.

func TestSchedulerLimitsApplyToItsRoutes(t *testing.T) {
	r := mustParse(t, string(testdata(t, "schedulers.yaml")), nil).Routes[0]
	var got []string
	for _, l := range r.Limits {
		got = append(got, fmt.Sprintf("%s %t %s %s", l.Name, r.Schedules(l), l.Counts, l.Learn))
	}
	if want := []string{"user false used ", "calls true used ", "tokens true larger tokens"}; !slices.Equal(got, want) ||
		r.Scheduler.Spare != 0.125 {
		t.Errorf("got %q with spare %v, expected %q with 0.125", got, r.Scheduler.Spare, want)
	}
}

func TestPlace(t *testing.T) {
	routes := mustParse(t, string(testdata(t, "schedulers.yaml")), nil).Routes
	for _, c := range []struct {
		route int
		a     Attributes
		want  Placement
	}{
		{0, Attributes{Model: "a", Caller: &Caller{Org: "x", Tier: "pro"}}, Placement{"scheduler/chat/1:a", "1:x", 5, false}},
		{0, Attributes{Model: "b", Caller: &Caller{Org: "y", Tier: "batch"}}, Placement{"scheduler/chat/1:b", "1:y", 2, true}},
		{0, Attributes{Model: "a"}, Placement{"scheduler/chat/1:a", "0-", 2, false}},
		{1, Attributes{Model: "a", Caller: &Caller{Org: "x", Tier: "pro"}}, Placement{"scheduler/gpu/", "", 1, false}},
	} {
		if got, err := routes[c.route].Place(&c.a); got != c.want || err != nil {
			t.Errorf("got %+v and %v, expected %+v", got, err, c.want)
		}
	}
	got, err := routes[0].Place(&Attributes{Query: "nice=very"})
	if !got.Low || !strings.Contains(fmt.Sprint(err), "condition of scheduler chat") ||
		LogLevel(err) != slog.LevelWarn || LogLevel(err) != slog.LevelDebug {
		t.Errorf("got %+v and %v, expected low priority and an error that is logged once", got, err)
	}
}

func TestLongestPlacementKeyIsValid(t *testing.T) {
	long := strings.Repeat("n", maxPartBytes)
	text := fmt.Sprintf("limits: {a: {limit: 1/s, key: [%s identity.id]}}\nschedulers: {%s: {limits: a}}\nroutes: {r: {scheduler: %[2]s}}",
		strings.Repeat("identity.id, ", maxParts-1), long)
	got, _ := parseFragment(t, text, nil).Routes[0].Place(&Attributes{Caller: &Caller{ID: long, Namesake: true}})
	if err := bucket.CheckKey(got.Key); err != nil {
		t.Error(err)
	}
}

// A tier that only a scheduler names is not reported as unknown, and is chosen from a token's groups.
func TestSchedulersNameTiers(t *testing.T) {
	ids := mustParse(t, string(testdata(t, "schedulers.yaml")), nil).Identities
	for _, tier := range []string{"pro", "batch"} {
		if got, _ := ids.ChooseTier([]string{"all", tier}); got != tier || !ids.NamesTier(tier) {
			t.Errorf("chose %s, expected %s; warning: %q", got, tier, ids.DoubtTier(tier))
		}
	}
}

func TestSchedulerErrorsAndWarnings(t *testing.T) {
	valid := string(testdata(t, "schedulers.yaml"))
	for _, c := range [][3]string{
		{"limits: slots", "limits: slot", "error: did you mean slots"},
		{"limits: slots", "tenant: host", "error: requires limits"},
		{"limits: slots", "limits: [slots, slots]", "error: duplicate limit"},
		{"limits: slots", "limits: calls", "error: already belongs to scheduler chat"},
		{"limits: slots", "limits: [slots, user]", "error: has key [identity.id], but limit slots has key []"},
		{"limits: slots", "limits: slots, spare: 5%", "error: add low"},
		{"limits: slots", "limits: slots, tiers: {a: 2}", "error: add tenant"},
		{"identity.org", "mcp.tool", "error: requires a route of kind mcp"},
		{"identity.org", "[" + strings.Repeat("host, ", maxParts) + "path]", "error: tenant has 9 parts"},
		{"500/m", "500/m queue 5", "error: its own queue"},
		{"500/m", "quota 500 per month", "error: is a quota"},
		{"500/m", "sliding 500 per 1m", "warning: [limit tokens cannot learn"},
		{"500/m", "500/m ban 1m", "error: cannot have a ban"},
		{"500/m", "500/m, count: 2xx", "error: the limit has count"},
		{"500/m", "quota 500", "error: is a quota"},
		{"500/m", "500/m, shadow: true", "error: shadow limit"},
		{"500/m", "500/m, unit: bytes", "error: counts bytes"},
		{"500/m", "500/m, counts: sum", "error: counts: sum requires unit: llm_tokens"},
		{"500/m", "500/h, unit: llm_tokens, learn: tokens", "error: limit calls also learns tokens"},
		{"limit: 500/m", "tiers: {default: 1/s}", "error: bucket per tier"},
		{"limit: 16", "limit: 16, learn: requests", "error: requires unit: requests"},
		{"[calls, tokens]", "calls", "error: require a scheduler"},
		{"20/m", "20/m queue 5", "error: limit user has a queue"},
		{"pro: 5", "pro: 0", "error: from 1 to 1000"},
		{"12.5%", "0.125", "error: expected a percentage"},
		{"12.5%", "NaN%", "error: expected a percentage"},
		{"12.5%", "100%", "error: expected a percentage"},
		{"scheduler: chat", "scheduler: chats", "error: did you mean chat"},
		{"scheduler: gpu", "scheduler: chat", "error: requires a route of kind openai"},
		{"scheduler: gpu", "scheduler: gpu, queue: {requests: 0}", "error: no request can wait"},
		{"scheduler: gpu", "limits: user", "error: no route uses scheduler gpu"},
		{"scheduler: gpu", "limits: slots", "error: bypass the queue"},
		{"identities: {keys: {}", "trusted_proxies: [127.0.0.1]\nidentities: {header: {id: A, tier: B}", "warning: set identities.header.org"},
		{"identities: {keys: {}", "trusted_proxies: [127.0.0.1]\nidentities: {header: {id: A, org: B}", "warning: set identities.header.tier"},
		{"limits: slots", "limits: slots, low: has(query.nice), spare: 5%", "warning: keeps none of the 16 slots"},
		{"identity.org", "model", "warning: only one tenant"},
		{`identity.tier == "batch"`, `method == "post"`, "error: the condition of scheduler chat"},
		{"500/m", "500/m, learn: requests", "warning: limit calls cannot learn"},
		{"learn: tokens", "learn: input-tokens", "warning: also counts output"},
		{"learn: tokens", "learn: output-tokens", "warning: also counts input"},
	} {
		p, err := Parse("a.yaml", []byte(strings.Replace(valid, c[0], c[1], 1)), nil)
		got := fmt.Sprint("error: ", err)
		if err == nil {
			got = fmt.Sprint("warning: ", p.Warnings())
		}
		if kind, reason, _ := strings.Cut(c[2], " "); !strings.HasPrefix(got, kind) || !strings.Contains(got, reason) {
			t.Errorf("%s: got %s, expected %s", c[1], got, c[2])
		}
	}
}

// The policy of the fair queuing benchmark loads without warnings, and schedules each of the benchmark's routes.
func TestFairPolicy(t *testing.T) {
	text, err := os.ReadFile("../../e2e/testdata/fair.yaml")
	if err != nil {
		t.Fatal(err)
	}
	p := mustParse(t, strings.ReplaceAll(string(text), "UPSTREAM", "http://127.0.0.1:1"), nil)
	if warnings := p.Warnings(); len(warnings) > 0 {
		t.Errorf("warnings: %q", warnings)
	}
	for _, path := range []string{"/openai", "/anthropic", "/gpu"} {
		if r := p.Route("", "POST", path); r == nil || r.Scheduler == nil {
			t.Errorf("%s has no scheduler", path)
		}
	}
}
