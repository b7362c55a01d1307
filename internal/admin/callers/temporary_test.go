package callers_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/admin/callers"
)

// A grant adds to a quota. An Orphan is a former limit whose stored state the active policy does
// not use, and Idle says why an override has no effect.

// The temporary override applies, else the permanent one, else the policy. Grants add to each.
func TestTemporaryOverrideRestoresPermanent(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.useBudget("usd", "quota 10 per month")
		c.spend(1, "")
		c.mustChange("grant|team|identity.org=acme|1|g")
		for _, step := range [][2]string{
			{"30", "31"},
			{"50||2s", "51"},
			{"deny||2s", "0"},
			{"wait", "31"},
			{"60||2s", "61"},
			{"remove", "31"},
			{"deny||2s", "0"},
			{"40", "41"},
			{"remove", "11"},
			{"50||2s", "51"},
			{"wait", "11"},
			{"deny", "0"},
			{"50||2s", "51"},
			{"wait", "0"},
			{"remove", "11"},
		} {
			switch step[0] {
			case "wait":
				time.Sleep(3 * time.Second)
			case "remove":
				c.mustChange("remove|team|identity.org=acme")
			default:
				c.mustChange("set|team|identity.org=acme|" + step[0])
			}
			c.wantTeam(`"size":"` + step[1] + `.00"`)
		}
		if left := c.list(callers.Filter{}); len(left) != 1 {
			t.Errorf("%+v remain, expected only the grant", left)
		}
	})
}

func TestBareNumberKeepsPeriod(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		for target, amount := range map[string]string{
			"tokens|identity.id=ann": "quota 120 per day", "rate|identity.id=ann": "120/m", "mixed|tier=pro": "quota 120 per month",
			"slots|identity.org=acme": "concurrency 120", "team|header.X-Team=red": "quota 120",
		} {
			if got := c.mustChange("set|" + target + "|120").Changes[0].After; got != amount {
				t.Errorf("%s: %s, expected %s", target, got, amount)
			}
		}
		c.rejects("set|tokens|identity.id=ann|200 USD", "keeps the period")
		c.rejects("set|mixed|identity.id=stranger|120", "ambiguous")
	})
}

// A rename with renamed_from keeps spend, overrides, grants and their IDs. Other changes of the
// name, key or unit are reported.
func TestRenameKeepsState(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		use := func(limit string) {
			name, _, _ := strings.Cut(limit, ":")
			c.usePolicy("identities: {keys: {}, anonymous: allow}\nlimits: {" + limit + ", limit: quota 10}}\n" +
				"routes: {r: {upstreams: ['http://up'], limits: [" + name + "]}}")
		}
		use("team: {key: identity.org")
		c.mustChange("set|team|identity.org=acme|20", "grant|team|identity.org=acme|5|g|never")
		c.spend(24, "")
		before := c.rules.Current().Policy
		for limit, overrides := range map[string]int{
			"org: {key: identity.org": 2, "team: {key: [identity.org, path]": 0, "team: {key: path": 2,
		} {
			use(limit)
			if got := c.Orphans(t.Context(), before); !slices.Equal(got,
				[]callers.Orphan{{Limit: "team", Buckets: 1, Overrides: overrides}}) {
				t.Errorf("%s orphans %+v", limit, got)
			}
		}
		use("org: {key: identity.org, renamed_from: team")
		c.mustChange("grant|org|identity.org=acme|5|g|never")
		if !c.spend(1, "") || c.spend(1, "") || c.Orphans(t.Context(), before) != nil {
			t.Error("the rename lost state")
		}
		c.mustChange("remove|org|identity.org=acme")
		c.wantTeam(`"limit":"org"`, `"size":15,"spent":25`)
		f := callers.Filter{Limit: "org"}
		if l := c.list(f); len(l) != 1 || l[0].Limit != "org" || l[0].Idle != "" || len(c.history(f)) != 3 {
			t.Errorf("list %+v, history %q", l, c.history(f))
		}
	})
}
