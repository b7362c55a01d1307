package callers_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/policy"
)

// A caller's ID is the substitute for a key part that it lacks. A namesake is a token or header
// caller whose ID an API key also has.

const substituteLimits = `
identities: {keys: {}, header: {id: X-User, org: X-Org}, anonymous: allow}
trusted_proxies: [127.0.0.0/8]
limits:
  team: {key: identity.org, limit: quota 50 per day}
  member: {key: [identity.org, identity.id], limit: quota 40 per day}
  site: {key: identity.attributes.site, limit: quota 30 per day}
  app: {key: header.X-App, limit: quota 20 per day}
routes: {r: {limits: [team, member, site, app]}}
`

// withSubstitutes has two API keys: sales has no organization, and kim's is called sales.
func withSubstitutes(t *testing.T, test func(*testing.T, *usageCluster, testService)) {
	t.Helper()
	t.Parallel()
	withTestService(t, func(t *testing.T, c testService) {
		c.usePolicy(substituteLimits)
		f := &usageCluster{Service: c.Service, t: t}
		for _, r := range []callers.KeyRequest{{ID: "sales"}, {ID: "kim", Org: "sales", Attributes: map[string]string{"site": "rome"}}} {
			made, err := c.CreateKey(t.Context(), "bo", r)
			if err != nil || strings.Contains(fmt.Sprint(made.Warnings), "organization") {
				t.Fatalf("the key of %s: %v, %v; want no warning about its organization", r.ID, made.Warnings, err)
			}
		}
		test(t, f, c)
	})
}

// chargeCaller charges all limits of a request without headers, and returns the first one's amount.
func (c testService) chargeCaller(caller policy.Caller, cost int64) bucket.Limit {
	c.t.Helper()
	v := c.rules.Current()
	var m policy.Met
	if err := v.Policy.Routes[0].Meet(&policy.Attributes{Caller: &caller, ClientIP: netip.IPv6Loopback()}, &m); err != nil {
		c.t.Fatal(err)
	}
	keys := m.Keys(nil)
	for i, key := range keys {
		if _, err := c.node.Check(c.t.Context(), bucket.Request{Key: key, Limit: v.AmountOf(m.Limit(i), key, &caller), Cost: cost}); err != nil {
			c.t.Fatal(err)
		}
	}
	return v.AmountOf(m.Limit(0), keys[0], &caller)
}

func forID(id string) map[string]string { return map[string]string{"identity.id": id} }

func TestUsageShowsSubstitutes(t *testing.T) {
	withSubstitutes(t, func(_ *testing.T, f *usageCluster, c testService) {
		f.want(callers.UsageQuery{Name: "sales"}, " by api key", "team[identity.id=sales] policy: 0+0, 50 of 50 left",
			"member[identity.id=sales identity.id=sales] policy: 0+0, 40 of 40 left",
			"site[identity.id=sales] policy: 0+0, 30 of 30 left", "(app (by header.X-App)")
		f.want(callers.UsageQuery{For: forID("sales"), Limit: "team"}, " by api key", "team[identity.id=sales] policy: 0+0, 50 of 50 left")
		f.want(callers.UsageQuery{For: forID("kim")}, " by api key", "member[identity.id=kim] policy: 0+0, 40 of 40 left")
		f.want(callers.UsageQuery{For: forID("kim"), Limit: "team"}, " by api key", "(select identity.org=sales)")
		f.want(callers.UsageQuery{Name: "new", Tier: "pro", Limit: "team"}, "pro by given", "(would apply)", "(unknown for this caller)")

		c.chargeCaller(policy.Caller{ID: "sales"}, 1)
		c.chargeCaller(policy.Caller{ID: "kim", Org: "sales"}, 2)
		c.chargeCaller(policy.Caller{ID: "sales", Namesake: true}, 3)
		f.want(callers.UsageQuery{Name: "sales", Limit: "team"}, " by api key", "team[identity.org=sales] policy: 2+0, 48 of 50 left",
			"team[identity.id=sales] policy: 1+0, 49 of 50 left", "team[identity.namesake=sales] policy: 3+0, 47 of 50 left")
		f.want(callers.UsageQuery{Name: "kim", Limit: "app"}, " by api key", "app[identity.id=kim] policy: 2+0, 18 of 20 left")
		f.want(callers.UsageQuery{Name: "sales", For: forID("kim"), Limit: "team"}, " by api key", "(select identity.org=sales)")
	})
}

// An old bucket of a namesake that no member remembers adds no unused limits to the key's owner.
func TestUsageOmitsUnusedLimitsOfFormerNamesake(t *testing.T) {
	withSubstitutes(t, func(t *testing.T, _ *usageCluster, c testService) {
		c.charge("4:team5~sales")
		if got := summary(c.Usage(t.Context(), callers.UsageQuery{Name: "sales"})); !strings.HasPrefix(got, "[team team member site] ") {
			t.Errorf("got %s, want the namesake's bucket and the owner's three limits", got)
		}
	})
}

// A caller reads the buckets that have its ID, but not those of a namesake or of a team with that name.
func TestOwnUsageShowsSubstitutes(t *testing.T) {
	withSubstitutes(t, func(t *testing.T, _ *usageCluster, c testService) {
		all := []policy.Caller{{ID: "sales"}, {ID: "sales", Namesake: true}, {ID: "kim", Org: "sales"}, {ID: strings.Repeat("x", 49)}}
		for i, caller := range all {
			c.chargeCaller(caller, int64(i+1))
		}
		c.chargeCaller(policy.Caller{Anonymous: true}, 9)
		for i, caller := range all {
			u, err := c.OwnUsage(t.Context(), &caller, netip.IPv6Loopback())
			if err != nil || len(u.Limits) != 4 || slices.ContainsFunc(u.Limits, func(l callers.LimitUsage) bool { return l.Spent != int64(i+1) }) {
				t.Errorf("%+v reads %+v, %v; want four buckets with %d spent", caller, u.Limits, err, i+1)
			}
		}
	})
}

// A report tells a substitute from a value, and shows a long ID in full if an API key has it.
func TestReportNamesSubstitutes(t *testing.T) {
	withSubstitutes(t, func(t *testing.T, _ *usageCluster, c testService) {
		long := strings.Repeat("x", 49)
		if _, err := c.CreateKey(t.Context(), "bo", callers.KeyRequest{ID: long}); err != nil {
			t.Fatal(err)
		}
		for i, caller := range []policy.Caller{{Anonymous: true}, {ID: long}, {ID: "sales", Namesake: true}, {ID: "kim", Org: "sales"}, {ID: "sales"}} {
			c.chargeCaller(caller, int64(i+1))
		}
		report, err := c.Report(t.Context(), callers.ReportQuery{Limit: "team"})
		var text strings.Builder
		if err = errors.Join(err, report.WriteCSV(&text)); err != nil {
			t.Fatal(err)
		}
		var got []string
		for line := range strings.Lines(text.String()) {
			got = append(got, strings.Join(strings.Split(line, ",")[:2], ","))
		}
		want := []string{"identity.org,spent", "identity.id=sales,5", "sales,4", "identity.namesake=sales,3", "identity.id=" + long + ",2", "client.ip=::1,1"}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the CSV (-want +got):\n%s", diff)
		}
		for id, want := range map[string]string{"sales": "1 []", long: "1 []", "kim": "0 [the ID selects only requests without identity.org"} {
			report, err := c.Report(t.Context(), callers.ReportQuery{Limit: "team", For: forID(id)})
			if got := fmt.Sprint(len(report.Rows), report.Notes); err != nil || !strings.HasPrefix(got, want) {
				t.Errorf("the rows and notes for %s are %s, %v; want %s", id, got, err, want)
			}
		}
	})
}

func TestChangesReachSubstitutes(t *testing.T) {
	withSubstitutes(t, func(t *testing.T, f *usageCluster, c testService) {
		long := strings.Repeat("x", 49)
		c.mustChange("set|team|identity.id=sales|100", "set|team|identity.namesake=sales|200", "set|team|identity.id="+long+"|300")
		c.mustChange("grant|team|identity.id=sales|5|a")
		for want, caller := range map[int64]policy.Caller{
			105: {ID: "sales"}, 200: {ID: "sales", Namesake: true}, 300: {ID: long}, 50: {ID: "kim", Org: "sales"},
		} {
			if got := c.chargeCaller(caller, 7); got.Burst != want {
				t.Errorf("%+v has %v, want %d", caller, got, want)
			}
		}
		if got := c.list(callers.Filter{Name: long}); len(got) != 1 {
			t.Errorf("the overrides of a long ID are %+v, want one", got)
		}
		c.mustChange("reset|team|identity.id=sales")
		c.mustChange("adjust|team|identity.id=sales|+2|b") // the bucket is gone
		f.want(callers.UsageQuery{Name: "sales", Limit: "team"}, " by api key", "team[identity.org=sales] policy: 7+0, 43 of 50 left",
			"team[identity.id=sales] override: 2+0, 103 of 105 left", "team[identity.namesake=sales] override: 7+0, 193 of 200 left")

		c.mustChange("block|member|identity.id=sales|||1h")
		f.want(callers.UsageQuery{For: forID("sales"), Limit: "member"}, " by api key",
			"member[identity.id=sales identity.id=sales] policy: 7+0, 0 of 40 left")
		for line, want := range map[string]string{
			"block|member|identity.id=kim|||1h":                   "requires exactly the key parts",
			"block|team|identity.id=kim|||1h":                     "select identity.org=sales",
			"adjust|team|identity.id=kim|+1|c":                    "select identity.org=sales",
			"set|team|identity.id=kim identity.org=sales|deny":    "no bucket has all of",
			"reset|app|identity.namesake=kim header.X-App=mobile": "no bucket has all of",
		} {
			if _, err := c.Change(t.Context(), "bo", changeOf(line)); !errors.Is(err, callers.ErrRequest) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want an error with %q", line, err, want)
			}
		}
		q := callers.UsageQuery{For: map[string]string{"identity.id": "kim", "identity.org": "sales"}}
		f.want(q, " by api key", "member[identity.org=sales identity.id=kim] policy: 7+0, 33 of 40 left")
	})
}

// A change warns if its ID or address may miss the caller, and is listed as idle if it always does.
func TestSubstituteThatMissesCallerWarns(t *testing.T) {
	withSubstitutes(t, func(t *testing.T, _ *usageCluster, c testService) {
		for _, one := range []struct {
			limit, part, warning string
			isIdle               bool
		}{
			{"team", "identity.id=sales", "", false},
			{"member", "identity.id=kim", "", false},
			{"member", "client.ip=192.0.2.1", "", false},
			{"team", "identity.id=kim", "without identity.org, because the key of team has no identity.id; for other requests, select identity.org=sales", true},
			{"site", "identity.id=kim", "select identity.attributes.site=rome", true},
			{"app", "identity.id=kim", "select header.X-App=VALUE", false},
			{"team", "identity.id=new", "select identity.org=VALUE", false},
			{"team", "identity.namesake=sales", "select identity.org=VALUE", false},
			{"team", "client.ip=192.0.2.1", "only anonymous callers, because the key of team has no client.ip; select others by identity.id", false},
		} {
			line := "|" + one.limit + "|" + one.part
			got := strings.Join(slices.DeleteFunc(c.mustChange("set"+line+"|deny").Warnings,
				func(w string) bool { return !strings.Contains(w, "selects only") }), "\n")
			if !strings.HasSuffix(got, one.warning) || (got == "") != (one.warning == "") {
				t.Errorf("%s warns %q, want %q", line, got, one.warning)
			}
			if idle := c.list(callers.Filter{})[0].Idle; (idle != "") != one.isIdle {
				t.Errorf("%s is idle because %q, want idle: %v", line, idle, one.isIdle)
			}
			c.mustChange("remove" + line)
		}

		c.mustChange("set|team|identity.id=kim|deny")
		c.usePolicy(strings.Replace(substituteLimits, "key: identity.org", "key: [method, identity.org]", 1))
		if idle := c.list(callers.Filter{})[0].Idle; !strings.HasSuffix(idle, "select identity.org=sales") {
			t.Errorf("the override is idle because %q, want the organization: every request has a method", idle)
		}
		c.usePolicy(strings.Replace(substituteLimits, "anonymous:", "shared_ids: true, anonymous:", 1))
		if idle := c.list(callers.Filter{})[0].Idle; idle != "" {
			t.Errorf("the override is idle because %q, although a token with that ID may lack an organization", idle)
		}
	})
}
