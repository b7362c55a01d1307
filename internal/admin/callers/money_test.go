package callers_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A grant adds to a caller's quota. Idle says why a grant or override has no effect.

// useBudget activates a policy with one limit, team.
func (c testService) useBudget(unit, amount string) {
	c.t.Helper()
	file := filepath.Join(c.t.TempDir(), "prices.yaml")
	if err := os.WriteFile(file, []byte("m: {input: 1, output: 2}"), 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.usePolicy(fmt.Sprintf(`
identities: {keys: {}, anonymous: allow}
prices: {file: %q}
limits: {team: {unit: %s, key: identity.org, limit: %s}}
routes: {r: {path: /, kind: openai, upstreams: ['http://up'], limits: [team], llm: {reserve: strict}}}`, file, unit, amount))
}

// spend charges acme, or reserves if id is set, and reports whether that was allowed.
func (c testService) spend(cost int64, id string) bool {
	c.t.Helper()
	var q admit.Request
	v := c.rules.Current()
	err := q.Identify(v, v.Policy.Routes[0], policy.Attributes{}, httptest.NewRequestWithContext(c.t.Context(), http.MethodPost, "/", nil))
	q.Attributes.Caller = &policy.Caller{ID: "ann", Org: "acme"}
	if err = errors.Join(err, q.Resolve(c.t.Context())); err != nil {
		c.t.Fatal(err)
	}
	r := q.Verdict.Limits[0].Request
	r.Cost = cost
	if id != "" {
		r.Reserve, r.ID = time.Minute, id
	}
	d, err := c.node.Check(c.t.Context(), r)
	if err != nil {
		c.t.Fatal(err)
	}
	return d.Allowed
}

// wantTeam requires the JSON of acme's bucket to contain want.
func (c testService) wantTeam(want ...string) {
	c.t.Helper()
	u, err := c.Usage(c.t.Context(), callers.UsageQuery{Name: "acme"})
	if err != nil || len(u.Limits) != 1 {
		c.t.Fatalf("the usage is %+v, %v; want one bucket", u, err)
	}
	text, err := json.Marshal(u.Limits[0])
	for _, w := range want {
		if !strings.Contains(string(text), w) {
			c.t.Errorf("the bucket is %s, %v; want %s", text, err, w)
		}
	}
}

func TestMoneyIsInDollars(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.useBudget("usd", "quota 20 per month")
		c.spend(1_250_000_001, "")
		c.spend(money.One/2, "call")
		c.wantTeam(`"amount":"quota 20.00 per month"`, `"size":"20.00","spent":"1.250000001","reserved":"0.50","left":"18.249999999"`)
		c.mustChange("set|team|identity.org=acme|quota 99_999_999 per month")
		c.mustChange("grant|team|identity.org=acme|0.75|t-1")
		c.wantTeam(`"amount":"0.75"`, `"size":"99999999.75"`, `"left":"99999997.999999999"`)
		c.mustChange("reset|team|identity.org=acme")
		want := []string{
			"bo reset team identity.org=acme (): spent 1.250000001 -> spent 0.00",
			"bo grant team identity.org=acme (): quota 99999999.00 per month -> quota 99999999.75 per month, by grant t-1 of 0.75 until 2000-02-01T00:00:00Z",
			"bo set team identity.org=acme (): quota 20.00 per month -> quota 99999999.00 per month",
		}
		if diff := cmp.Diff(want, c.history(callers.Filter{})); diff != "" {
			t.Error(diff)
		}
		for _, amount := range []string{"0", "-1", "$5", "1e3", "0.0000000001", "100000000.01", "5 per day"} {
			if _, err := c.Change(t.Context(),
				"bo", changeOf("grant|team|identity.org=acme|"+amount+"|t-2")); !errors.Is(err, callers.ErrRequest) ||
				!strings.Contains(err.Error(), "expected dollars") {
				t.Errorf("a grant of %s: %v, want an error that mentions dollars", amount, err)
			}
		}
	})
}

// Spend, overrides and grants count only under their original unit.
func TestUnitChangesToAndFromMoney(t *testing.T) {
	testtier.SkipUnderRace(t)
	for _, units := range [][2]string{{"usd", "llm_tokens"}, {"llm_tokens", "usd"}} {
		withTestService(t, func(t *testing.T, c testService) {
			one := map[string]int64{"usd": money.One, "llm_tokens": 1}
			c.useBudget(units[0], "quota 10")
			c.mustChange("set|team|identity.org=acme|quota 20", "grant|team|identity.org=acme|5|t-1|never")
			c.spend(24*one[units[0]], "")
			before := c.list(callers.Filter{})

			c.useBudget(units[1], "quota 10")
			if !c.spend(10*one[units[1]], "") || c.spend(1, "") {
				t.Errorf("%v: the team does not have exactly the amount of the policy", units)
			}
			c.wantTeam(`"from":"policy","size"`)
			for i, o := range c.list(callers.Filter{}) {
				if o.Amount != before[i].Amount || o.Idle == "" {
					t.Errorf("%v: the list has %+v, want %s without effect", units, o, before[i].Amount)
				}
			}

			c.useBudget(units[0], "quota 10")
			if !c.spend(one[units[0]], "") || c.spend(1, "") {
				t.Errorf("%v: the team does not have the rest of its override and grant", units)
			}
		})
	}
}

func TestOnlyMoneyIsStringInJSON(t *testing.T) {
	for unit, want := range map[string]string{
		"usd": `"needed":"99999999.999999999","left":"-0.000000005"`, "requests": `"needed":99999999999999999,"left":-5`,
	} {
		sent := callers.Usage{
			Limits:   []callers.LimitUsage{{Limit: "a", Unit: unit, Size: bucket.MaxQuota, Spent: 1, Reserved: 2, Left: 3}},
			Refusals: []callers.Refusal{{Limit: "a", Unit: unit, Needed: bucket.MaxQuota - 1, Left: -5}},
		}
		var got callers.Usage
		text, err := json.Marshal(sent)
		if err = errors.Join(err, json.Unmarshal(text, &got)); err != nil || !strings.Contains(string(text), want) ||
			!cmp.Equal(got, sent) {
			t.Errorf("%s is read as %+v, %v; want %s, and what was sent", text, got, err, want)
		}
	}
}
