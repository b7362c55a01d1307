package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
)

// EventAmended announces an admin's change to overrides or API keys, and a ledger.Record is its
// audit entry. A Told is an event with its description.

// Non-admins see that a change happened, but no names or reasons.
func TestChangesAreForAdmins(t *testing.T) {
	change := &ledger.Record{
		Who: "desk", Action: "grant", Limit: "tokens", For: "identity.id=zoe", After: "grant t-1 of 50", Why: "launch\nday",
	}
	reports := func(round int64) []cluster.Report {
		all := twoMembers(round)
		all[1].Events = []cluster.Event{{Seq: 1, Kind: cluster.EventAmended, At: time.Now(), Change: change, More: 2}}
		all[0].Events = []cluster.Event{
			{Seq: 1, Kind: cluster.EventThreshold, At: time.Now(), Threshold: &telemetry.Threshold{Limit: "team", Spent: "41.50"}},
		}
		all[1].Hot = []cluster.HotKey{{Key: "6:tokens3:zoe", Rate: 7}}
		return all
	}
	synctest.Test(t, func(t *testing.T) {
		c := newTestConsole(t, newFakeNode(t, reports), false)
		for _, admin := range []bool{false, true} { // redaction must not affect the next viewer
			c.config.Admin = func(*http.Request) bool { return admin }
			live, stopLive := get(c, "/console/live?back=10")
			state, stopState := get(c, "/console/state")
			time.Sleep(2 * time.Second)
			stopLive()
			stopState()
			for _, secret := range []string{"desk", "zoe", "launch", "t-1", "tokens: zoe", "41.50"} {
				if got := strings.Contains(live.Body.String()+state.Body.String(), secret); got != admin {
					t.Errorf("admin %v: the responses have %q: %v", admin, secret, got)
				}
			}
			want := "an admin made a change on b (and 2 more)"
			if admin {
				want = `desk: grant tokens for identity.id=zoe, grant t-1 of 50, because "launch\nday" (and 2 more)`
			}
			if events := slices.Concat(decodeEvents[[]Told](t, live.Body.String(),
				"events")...); !slices.ContainsFunc(events, func(e Told) bool { return e.Text == want }) {
				t.Errorf("admin %v: the events are %+v, want one with the text %s", admin, events, want)
			}
		}
	})
}

// The inspector links to the callers in a key.
func TestNamesIn(t *testing.T) {
	for key, want := range map[string][]string{
		"ann":                         nil,
		"6:tokens3:an":                nil,
		"6:global":                    nil,
		"6:tokens3:ann6:gpt-4o":       {"ann", "gpt-4o"},
		"4:team3=ann3:ann":            {"ann"},
		"4:team3=ann":                 {"ann"},
		"4:team3~ann10+0123456789":    {"ann"},
		"4:user9@192.0.2.1":           {"192.0.2.1"},
		"4:user0!3:ann10#0123456789":  {"ann"},
		"rls4:shop4:user3:ann":        {"ann"},
		"rls4:shop4/hour4:user3:ann":  {"ann"},
		"rls4:shop1:a2*x*4:user3:ann": {"ann"},
	} {
		if got := namesIn(key); !slices.Equal(got, want) {
			t.Errorf("the names in %s are %q, want %q", key, got, want)
		}
	}
}
