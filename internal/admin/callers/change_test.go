package callers_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// An override replaces a caller's limit, and a grant adds to its quota. Both live in the ledger, a
// replicated store. Idle says why an entry has no effect, and Most is the page size.

const changedLimits = `
identities: {keys: {}, anonymous: allow}
limits:
  tokens: {unit: llm_tokens, key: [identity.id, model], limit: quota 1000 per day}
  rate: {key: identity.id, limit: 100/m}
  mixed: {key: identity.id, tiers: {free: quota 10 per day, pro: quota 900 per month}}
  slots: {unit: concurrency, key: identity.org, limit: 5}
  pool: {key: identity.org, tiers: {pro: 9/s, default: 1/m}}
  team: {key: header.X-Team, limit: quota 50}
routes: {r: {path: /, kind: openai, upstreams: ['http://127.0.0.1:1'], limits: [tokens, rate, mixed, slots, pool, team]}}
`

// A testService is a single-node Service whose clock starts at 2000-01-01.
type testService struct {
	*callers.Service
	t     *testing.T
	node  *cluster.Node
	rules *admit.Rules
}

func withTestService(t *testing.T, test func(*testing.T, testService)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := testService{t: t, node: clustertest.Start(t, "a").Node("a")}
		var err error
		if c.rules, err = admit.New(admit.Config{}.At(c.node)); err != nil {
			t.Fatal(err)
		}
		c.usePolicy(changedLimits)
		if c.Service, err = callers.New(callers.Config{Node: c.node, Rules: c.rules}); err != nil {
			t.Fatal(err)
		}
		test(t, c)
	})
}

func (c testService) usePolicy(text string) {
	c.t.Helper()
	p, err := policy.Parse("noria.yaml", []byte(text), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	use, err := c.rules.Prepare(p)
	if err != nil {
		c.t.Fatal(err)
	}
	use()
}

// changeOf parses action|limit|parts|amount|id|until|why.
func changeOf(line string) callers.Change {
	f := strings.Split(line+"||||||", "|")
	c := callers.Change{Action: callers.Action(f[0]), Limit: f[1], For: map[string]string{}, Amount: f[3], ID: f[4], Until: f[5], Why: f[6]}
	for part := range strings.FieldsSeq(f[2]) {
		name, value, _ := strings.Cut(part, "=")
		c.For[name] = value
	}
	return c
}

func (c testService) mustChange(lines ...string) callers.ChangeResult {
	c.t.Helper()
	var all []callers.Change
	for _, line := range lines {
		all = append(all, changeOf(line))
	}
	result, err := c.Change(c.t.Context(), "bo", all...)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, r := range result.Changes {
		if r.Who != "bo" || r.Node != "a" || !r.At.Equal(time.Now()) {
			c.t.Errorf("the result has %+v, want who, where and when", r)
		}
	}
	return result
}

func (c testService) list(f callers.Filter) []callers.Override {
	c.t.Helper()
	var all []callers.Override
	for {
		page, err := c.Overrides(f)
		if err != nil {
			c.t.Fatal(err)
		}
		if all, f.After = append(all, page.Overrides...), page.Next; f.After == "" {
			return all
		}
	}
}

func (c testService) history(f callers.Filter) (all []string) {
	c.t.Helper()
	for {
		page, err := c.History(f)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, r := range page.Changes {
			all = append(all, fmt.Sprintf("%s %s %s %s (%s): %s -> %s", r.Who, r.Action, r.Limit, r.For, r.Why, r.Before, r.After))
		}
		if f.After = page.Next; f.After == "" {
			return all
		}
	}
}

func TestBadChangesChangeNothing(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.mustChange("grant|tokens|identity.id=ann|5|used")
		before := c.node.Ledger().View()
		for line, want := range map[string]string{
			"raise|tokens|identity.id=ann|1/s":                                   "expected set, grant, adjust, block, reset or remove",
			"set|token|identity.id=ann|1/s":                                      `unknown limit "token"`,
			"set|tokens|identity.org=acme|1/s":                                   "use identity.id or model",
			"set|tokens||1/s":                                                    "such as identity.id=VALUE",
			"set|tokens|identity.id=|1/s":                                        "requires a value",
			"set|tokens|tier=a identity.tier=b|1/s":                              "specified twice",
			"set|tokens|identity.id=ann":                                         "requires an amount",
			"set|tokens|identity.id=ann|concurrency 5":                           "which counts llm_tokens",
			"set|tokens|identity.id=ann|5/s queue 5":                             "only unit requests supports queuing",
			"set|slots|identity.org=acme|5/s":                                    "expected a number of concurrent requests",
			"set|slots|tier=pro|9":                                               "all tiers share",
			"set|rate|identity.id=ann|1/s|x":                                     "only grants and adjustments have one",
			"set|rate|identity.id=ann|1/s||1999-12-31":                           "in the past",
			"set|rate|identity.id=ann|1/s||-1h":                                  "in the past",
			"set|rate|identity.id=ann|1/s||friday":                               "expected a duration such as",
			"set|rate|identity.id=ann|1/s||9999-01-01":                           "more than 100 years",
			"set|rate|identity.id=ann|1/s|||" + strings.Repeat("x", 501):         "expected at most 500",
			"grant|tokens|identity.id=ann|5":                                     "requires an id",
			"grant|tokens|identity.id=ann|5|a\nb":                                "expected one line",
			"grant|tokens|identity.id=ann|-5|a":                                  "expected a whole number of llm_tokens",
			"grant|tokens|identity.id=ann|$5|a":                                  "expected a whole number of llm_tokens",
			"grant|tokens|identity.id=ann|5 per day|a":                           "expected a whole number of llm_tokens",
			"grant|tokens|identity.id=ann|6|used":                                "already exists with the amount 5",
			"grant|rate|identity.id=ann|5|a":                                     "a grant adds to a quota, but rate is 100/m",
			"grant|mixed|identity.id=ann|5|a":                                    "give the grant an expiry",
			"set|pool|tier=gold|1/s":                                             "share the buckets of tier default under pool; use default or pro",
			"grant|team|header.X-Team=blue|5|a":                                  "an earlier change sets a quota for team",
			"reset|tokens|tier=pro":                                              "reset each caller separately",
			"reset|tokens|identity.id=ann|5":                                     "does not accept an amount or an expiry",
			"remove|tokens|identity.id=ann":                                      `but has the grant "used"`,
			"remove|tokens|identity.id=bob":                                      "has no override for identity.id=bob; see noria limits list",
			"set|tokens|identity.id=ann|5000 per day":                            `did you mean "quota 5000 per day"?`,
			"set|tokens|identity.id=ann|block":                                   "expected deny, unlimited, or",
			"remove|tokens|identity.id=ann||other":                               `has no grant "other"`,
			"remove|gone|identity.id=ann":                                        `unknown limit "gone"`,
			"set|rate|a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1 i=1 identity.id=ann|1/s||": "expected at most 9",
		} {
			_, err := c.Change(t.Context(), "bo", changeOf("set|team|header.X-Team=blue|quota 9 per day"), changeOf(line))
			isOurs := errors.Is(err, callers.ErrRequest) || errors.Is(err, callers.ErrConflict) || errors.Is(err, callers.ErrNotFound)
			if !isOurs || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "change 2 of 2") {
				t.Errorf("%.60q: got %v, want %q", line, err, want)
			}
		}
		if c.node.Ledger().View() != before {
			t.Errorf("the ledger has changed: %v", c.history(callers.Filter{}))
		}
	})
}

// No-op changes have no record.
func TestHistoryOfChanges(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		for _, key := range []string{"6:tokens3:ann1:a", "6:tokens3:ann1:b"} {
			if _, err := c.node.Check(t.Context(),
				bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1000, Window: bucket.Day}, Cost: 40}); err != nil {
				t.Fatal(err)
			}
		}
		for _, line := range []string{
			"set|tokens|identity.id=ann|quota 5000 per day||2000-01-08|<b>launch</b>",
			"set|tokens|identity.id=ann|quota 5000 per day||2000-01-08|<b>launch</b>",
			"grant|tokens|identity.id=ann|20|t1",
			"grant|tokens|identity.id=ann|20|t1|7d",
			"set|rate|identity.id=anna|deny",
			"reset|tokens|identity.id=ann",
			"reset|tokens|identity.id=ann",
			"remove|tokens|identity.id=ann||t1",
			"grant|tokens|identity.id=ann|20|t1",
			"set|tokens|identity.id=ann|unlimited",
		} {
			c.mustChange(line)
		}
		want := []string{
			"bo set tokens identity.id=ann (): quota 5000 per day until 2000-01-08T23:59:59Z -> unlimited",
			"bo remove tokens identity.id=ann (): grant t1 of 20 until 2000-01-02T00:00:00Z -> removed",
			"bo reset tokens identity.id=ann (): spent 80 in 2 buckets -> spent 0",
			"bo grant tokens identity.id=ann (): quota 5000 per day -> quota 5020 per day, by grant t1 of 20 until 2000-01-02T00:00:00Z",
			"bo set tokens identity.id=ann (<b>launch</b>): quota 1000 per day -> quota 5000 per day until 2000-01-08T23:59:59Z",
		}
		if diff := cmp.Diff(want, c.history(callers.Filter{Name: "ann", Most: 2})); diff != "" {
			t.Error(diff)
		}
	})
}

func TestWarningsOfChanges(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.mustChange("set|mixed|identity.id=bob|deny", "grant|team|header.X-Team=blue|5|a")
		for line, want := range map[string]string{
			"set|mixed|tier=default|1/s":          "only callers in the tier named default",
			"set|rate|identity.id=anne|deny":      `no valid API key has the ID "anne"`,
			"set|tokens|model=x|100/s":            "spend under quota 1000 per day is kept, but",
			"set|mixed|tier=por|1/s":              `no limit defines tier "por"`,
			"grant|tokens|identity.id=ann|5|a|7d": "adds 5 to each period until it expires",
			"grant|mixed|identity.id=bob|5|a|1h":  "adds nothing while mixed is deny",
			"grant|team|header.X-Team=blue|5|a":   "counts once",
			"reset|tokens|identity.id=ann":        "tokens has no usage",
		} {
			if got := strings.Join(c.mustChange(line).Warnings, "\n"); !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", line, got, want)
			}
		}
	})
}

// Pages list each entry once, without secrets or expired entries.
func TestListOfOverrides(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		lines := []string{"set|team|header.X-Team=secret|deny", "set|rate|identity.id=brief|1/s||1m"}
		for i := range 100 {
			lines = append(lines, fmt.Sprintf("grant|tokens|identity.id=ann|%d|t%d|never", i+1, i))
		}
		c.mustChange(lines...)
		if _, err := c.Change(t.Context(), "bo", changeOf("grant|tokens|identity.id=ann|1|more")); !errors.Is(err, callers.ErrConflict) {
			t.Errorf("grant 101 gives %v, want ErrConflict", err)
		}
		time.Sleep(time.Minute)
		all, records := c.list(callers.Filter{Most: 7}), c.history(callers.Filter{Most: 7})
		if len(all) != 101 || len(records) != 102 || strings.Contains(fmt.Sprint(all, records), "secret") {
			t.Errorf("got %d entries and %d records, want 101 and 102 without the header's value:\n%v", len(all), len(records), records)
		}
		if got := c.list(callers.Filter{Name: "secret"}); len(got) != 1 || got[0].Limit != "team" {
			t.Errorf("the header's value finds %v, want its override", got)
		}
		if got := c.list(callers.Filter{Limit: "tokens"}); len(got) != 100 {
			t.Errorf("tokens has %d entries, want 100", len(got))
		}
	})
}

// An entry that does not fit a new policy is flagged, ignored and removable.
func TestOverridesOutliveTheirLimit(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		lines := []string{"|rate|identity.id=ann", "|slots|identity.org=acme", "|tokens|identity.id=ann"}
		c.mustChange("set"+lines[0]+"|1/s", "set"+lines[1]+"|9", "set"+lines[2]+"|deny")
		c.usePolicy("identities: {keys: {}}\nlimits: {rate: {key: client.ip, limit: 1/m}, slots: {key: identity.org, limit: 1/m}}\n" +
			"routes: {r: {path: /, limits: [rate, slots]}}")
		for i, o := range c.list(callers.Filter{}) {
			if o.Idle == "" {
				t.Errorf("%v is not marked", o)
			}
			if u, err := c.Usage(t.Context(), callers.UsageQuery{Name: "acme"}); i <= 1 &&
				(err != nil || len(u.Limits) != 1 || u.Limits[0].Amount != "1/m") {
				t.Errorf("acme has %+v, %v; want the amount of the policy", u.Limits, err)
			}
			c.mustChange("remove" + lines[i])
		}
		if got := c.list(callers.Filter{}); len(got) != 0 {
			t.Errorf("%v are left", got)
		}
	})
}
