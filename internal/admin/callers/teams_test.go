package callers_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A team is a caller's organization. Its spend is unknown if every copy of its bucket was lost,
// until BeginAnew writes off the loss.

const teamLimits = `
identities: {keys: {}}
limits:
  user: {key: identity.id, limit: quota 20 per day}
  team: {key: identity.org, limit: quota 25 per month, when: 'identity.tier != "prepaid"'}
  company: {limit: quota 5000 per month, when: 'identity.tier != "prepaid"'}
  credit: {key: identity.org, limit: quota 1, when: 'identity.tier == "prepaid"'}
  uploads: {key: client.ip, limit: 1/s, when: 'method == "PUT" && identity.org == "lab"'}
routes: {r: {path: /, limits: [user, team, company, credit, uploads]}}
`

func (c testService) useTeams(text string) {
	c.t.Helper()
	c.usePolicy(text)
	for _, r := range []callers.KeyRequest{{ID: "ann", Org: "search"}, {ID: "kim", Org: "acme", Tier: "prepaid"}} {
		if _, err := c.CreateKey(c.t.Context(), "bo", r); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c testService) charge(key string) {
	c.t.Helper()
	r := bucket.Request{Key: key, Limit: bucket.MustParseLimit("quota 25 per month"), Cost: 1, Durability: bucket.Sync}
	r.ColdStart = bucket.Full // admitted while its spend is unknown
	if d, err := c.node.Check(c.t.Context(), r); err != nil || !d.Allowed {
		c.t.Fatalf("%s: %+v, %v", key, d, err)
	}
}

func summary(u callers.Usage, err error) string {
	var names []string
	for _, l := range u.Limits {
		names = append(names, l.Limit)
	}
	return fmt.Sprint(names, u.Notes, err)
}

// Usage omits only limits whose conditions certainly exclude the caller or team.
func TestUsageFollowsConditions(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		want := func(q callers.UsageQuery, want string) {
			t.Helper()
			if got := summary(c.Usage(t.Context(), q)); !strings.HasPrefix(got, want) {
				t.Errorf("%+v has %s, want %s", q, got, want)
			}
		}
		c.useTeams(teamLimits)
		c.charge("7:company")
		want(callers.UsageQuery{Name: "ann"}, "[user team company] []")
		want(callers.UsageQuery{Name: "kim"}, "[user credit] []")
		want(callers.UsageQuery{Name: "ann", Tier: "prepaid"}, "[user credit] []")
		want(callers.UsageQuery{Name: "search"}, "[team company] []")
		want(callers.UsageQuery{Name: "acme"}, "[credit] []")
		want(callers.UsageQuery{For: map[string]string{"identity.org": "acme"}}, "[credit] []")
		want(callers.UsageQuery{Name: "kim", Limit: "team"}, "[team] [the condition of team excludes this caller")
		if got := summary(c.OwnUsage(t.Context(), &policy.Caller{ID: "kim", Org: "acme", Tier: "prepaid"},
			netip.IPv6Loopback())); got != "[user credit] [] <nil>" {
			t.Errorf("kim reads %s", got)
		}

		c.charge("4:team4:acme") // before the team changed its tier
		want(callers.UsageQuery{Name: "kim"}, "[user credit] []")
		want(callers.UsageQuery{Name: "acme"}, "[team credit] [the condition of team excludes this caller")

		c.usePolicy(strings.Replace(teamLimits, "{keys: {}}",
			"{keys: {}, header: {id: X-User, org: X-Org}}\ntrusted_proxies: [127.0.0.1/32]", 1))
		want(callers.UsageQuery{Name: "search"}, "[team company credit] []") // callers without keys may be in the team
	})
}

func TestChangeForUnknownTeamWarns(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.useTeams(teamLimits)
		c.charge("4:team3:ops")
		for line, want := range map[string]string{
			"grant|team|identity.org=serach|5|a":             "no API key, bucket or rejection matches identity.org=serach. The change applies once such a caller appears; check the spelling, did you mean search?",
			"set|team|identity.org=op|quota 50 per month":    "no API key, bucket or rejection matches identity.org=op",
			"grant|team|identity.org=search|5|a":             "",
			"grant|credit|identity.org=ops|5|a":              "",
			"set|team|identity.org=ops|quota 50 per month":   "",
			"set|company||quota 50 per month":                "",
			"set|uploads|client.ip=192.0.2.1|deny":           "",
			"set|user|identity.id=ann tier=prepaid|deny||1h": "",
		} {
			r := c.mustChange(line)
			got := strings.Join(slices.DeleteFunc(r.Warnings, func(w string) bool { return !strings.Contains(w, "spelling") }), "\n")
			if len(r.Changes) != 1 || !strings.HasPrefix(got, want) || (got == "") != (want == "") {
				t.Errorf("%s makes %d changes and warns %q, want %q", line, len(r.Changes), got, want)
			}
		}
	})
}

// After losing a holder and its heir, exactly the affected buckets are marked until their period ends.
func TestUsageMarksUnknownSpending(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		dirs, runs := t.TempDir(), 0
		nodes := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			runs++ // each run has a new disk
			c.StateDir, c.Ring.Partitions = filepath.Join(dirs, fmt.Sprint(runs)), 128
		}}, "a", "b", "c")
		c := testService{t: t, node: nodes.Node("a")}
		var err error
		if c.rules, err = admit.New(admit.Config{}.At(c.node)); err != nil {
			t.Fatal(err)
		}
		if c.Service, err = callers.New(callers.Config{Node: c.node, Rules: c.rules}); err != nil {
			t.Fatal(err)
		}
		c.usePolicy("limits: {team: {key: identity.org, limit: quota 25 per month}, short: {key: identity.org, limit: window 5 per 1m}}")
		time.Sleep(time.Second) // for replication
		const teams = 20
		for i := range teams {
			c.charge(fmt.Sprintf("4:team3:t%02d", i))
		}
		nodes.Kill("b")
		nodes.Kill("c")
		time.Sleep(time.Second)
		nodes.Add("b", "c")
		time.Sleep(time.Minute)

		lost := 0
		for round := range int64(2) {
			for i := range teams {
				u, err := c.Usage(t.Context(), callers.UsageQuery{Name: fmt.Sprintf("t%02d", i)})
				if err != nil || len(u.Limits) == 0 || !strings.Contains(u.Notes[0], "spend is unknown for") ||
					strings.Contains(fmt.Sprint(u.Notes), "is unknown:") {
					t.Fatalf("team %d has %s", i, summary(u, err))
				}
				text, _ := json.Marshal(u.Limits)
				if isLost := u.Limits[0].Spent == round; isLost != u.Limits[0].SpendingUnknown ||
					isLost != (strings.Count(string(text), `"spending_unknown":true`) == 1) {
					t.Errorf("team %d has %s after %d calls", i, text, round+1)
				} else if isLost {
					lost++
				}
				c.charge(fmt.Sprintf("4:team3:t%02d", i))
			}
		}
		if lost == 0 || lost == 2*teams {
			t.Errorf("%d of %d responses are marked, want about a third", lost, 2*teams)
		}
		if _, err := c.node.BeginAnew(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i := range teams {
			if u, err := c.Usage(t.Context(), callers.UsageQuery{Name: fmt.Sprintf("t%02d", i)}); err != nil ||
				u.Limits[0].SpendingUnknown || len(u.Notes) > 0 {
				t.Errorf("after begin-anew team %d has %+v, %v", i, u, err)
			}
		}
	})
}
