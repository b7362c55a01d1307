package callers_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Strikes count a key's recent bans, and lengthen the next. A block is a ban set by an admin.
// Nearest lists the buckets closest to their limit, and Idle says why an override has no effect.
// Changes are written as action|limit|key parts|amount|id|until|why.

const bannedLimits = `
identities: {keys: {}, header: {id: X-User}, anonymous: allow}
trusted_proxies: [127.0.0.0/8]
limits:
  login: {key: identity.id, limit: sliding 2 per 1m ban 15m to 1d}
  paid: {key: [lower(header.X-Team), client.ip], limit: 5/m, count: [2xx]}
  slots: {unit: concurrency, key: identity.org, limit: 5}
routes:
  login: {path: /, upstreams: ['http://up'], limits: [login]}
  paid: {path: /paid, upstreams: ['http://up'], limits: [paid]}
  slow: {path: /slow, upstreams: ['http://up'], limits: [slots]}
`

const annLogin = "|login|identity.id=ann|"

// withBans runs test on two nodes; see usageCluster.send.
func withBans(t *testing.T, test func(c testService, send func(string))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := clustertest.Start(t, "a", "b")
		c := testService{t: t, node: nodes.Node("a")}
		var err error
		if c.rules, err = admit.New(admit.Config{}.At(c.node)); err != nil {
			t.Fatal(err)
		}
		c.usePolicy(bannedLimits)
		if c.Service, err = callers.New(callers.Config{Node: c.node, Rules: c.rules}); err != nil {
			t.Fatal(err)
		}
		test(c, (&usageCluster{t: t, cluster: nodes, gatewayRules: c.rules}).send)
	})
}

func (c testService) contains(got any, want string) {
	c.t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		c.t.Errorf("got %v, want %q", got, want)
	}
}

func banLines(all []callers.LimitUsage) (text string) {
	for _, u := range all {
		var ban time.Duration
		if u.BannedUntil != nil {
			ban = time.Until(*u.BannedUntil).Round(time.Minute)
		}
		text += fmt.Sprintf("%s: spent %d, left %d, ban %v, strikes %d, off %v\n", u.Amount, u.Spent, u.Left, ban, u.Strikes, u.BansOff)
	}
	return text
}

func (c testService) wantUsage(name, want string) {
	c.t.Helper()
	u, err := c.Usage(c.t.Context(), callers.UsageQuery{Name: name})
	c.contains(fmt.Sprint(banLines(u.Limits), err), want)
}

// The window outlasts the ban here.
func TestUsageShowsReadmission(t *testing.T) {
	testtier.Slow(t)
	withBans(t, func(c testService, send func(string)) {
		c.usePolicy(strings.Replace(bannedLimits, "per 1m ban 15m to 1d", "per 2h ban 1m", 1))
		send("User=ann cost=2")
		send("User=ann")
		admitted := time.Now().Add(2 * time.Hour)
		for range 2 {
			u, err := c.Usage(c.t.Context(), callers.UsageQuery{Name: "ann"})
			if err != nil || u.Limits[0].RejectedUntil == nil || u.Limits[0].RejectedUntil.Sub(admitted).Abs() > 5*time.Second {
				t.Fatalf("%+v, %v; want a rejection until %v", u, err, admitted)
			}
			time.Sleep(3 * time.Minute)
		}
	})
}

// Every view shows a ban after the window has emptied. Strikes outlast the ban, and a reset clears both.
func TestBanIsShownAndLifted(t *testing.T) {
	testtier.Slow(t)
	withBans(t, func(c testService, send func(string)) {
		ctx := c.t.Context()
		send("User=ann cost=2")
		send("User=ann")
		time.Sleep(2 * time.Minute)
		send("User=bob cost=2")
		const banned = "spent 0, left 0, ban 13m0s, strikes 1"
		c.wantUsage("ann", banned)
		own, err1 := c.OwnUsage(ctx, &policy.Caller{ID: "ann"}, netip.Addr{})
		top, err2 := c.Overview(ctx)
		report, err3 := c.Report(ctx, callers.ReportQuery{Limit: "login"})
		var csv strings.Builder
		if err := errors.Join(err1, err2, err3, report.WriteCSV(&csv)); err != nil {
			c.t.Fatal(err)
		}
		c.contains(banLines(own.Limits), banned)
		c.contains(banLines(top.Limits[0].Nearest[:1]), banned)
		c.contains(banLines(report.Rows), banned)
		c.contains(&csv, "identity.id,spent,reserved,budget,left,unit,amount,resets,banned_until,strikes\nbob,2,")
		c.contains(&csv, "Z,1\n")

		time.Sleep(14 * time.Minute)
		c.wantUsage("ann", "left 2, ban 0s, strikes 1")
		send("User=ann cost=2")
		send("User=ann")
		c.wantUsage("ann", "ban 30m0s, strikes 2")
		c.contains(c.mustChange("reset" + annLogin).Changes[0].Before, "spent 2, banned until 2000-01-01T00:46:")
		send("User=ann")
		c.wantUsage("ann", "spent 1, left 1, ban 0s, strikes 0")
	})
}

// A bare number keeps the window and ban. Dropping the ban causes a warning.
func TestOverrideKeepsBan(t *testing.T) {
	withBans(t, func(c testService, send func(string)) {
		c.mustChange("set" + annLogin + "10")
		send("User=ann cost=10")
		send("User=ann")
		c.wantUsage("ann", "sliding 10 per 1m ban 15m to 1d: spent 10, left 0, ban 15m0s, strikes 1, off false")
		c.contains(c.mustChange("set"+annLogin+"sliding 20 per 1m").Warnings, `to keep them, set "sliding 20 per 1m ban 15m to 1d"`)
		c.wantUsage("ann", "ban 15m0s, strikes 1, off true")
		c.contains(c.mustChange("set"+annLogin+"30", "set|login|identity.id=bob|deny").Warnings, "turns off new bans")
		c.mustChange("set" + annLogin + "unlimited")
		c.wantUsage("ann", "ban 0s")
		c.contains(c.mustChange("set" + annLogin + "3").Changes[0].After, "sliding 3 per 1m ban 15m to 1d")
		c.rejects("set"+annLogin+"5 per 1h", `did you mean "sliding 5 per 1h"`)
		c.rejects("set|paid|header.X-Team=red|5/s queue 5", "not a valid amount for paid")
	})
}

func TestGrantAndAdjustSlidingWindow(t *testing.T) {
	withBans(t, func(c testService, send func(string)) {
		c.mustChange("grant" + annLogin + "3|a")
		send("User=ann cost=4")
		time.Sleep(30 * time.Second)
		c.mustChange("adjust" + annLogin + "+2|b")
		c.wantUsage("ann", "spent 6, left 0, ban 0s")
		c.mustChange("adjust" + annLogin + "-3|c")
		c.wantUsage("ann", "spent 3, left 2")
		time.Sleep(31 * time.Second)
		c.wantUsage("ann", "sliding 2 per 1m ban 15m to 1d: spent 2, left 0")
		c.mustChange("grant" + annLogin + fmt.Sprint(int64(bucket.MaxQuota)) + "|d")
		send("User=ann cost=5")
		c.wantUsage("ann", "spent 7")
	})
}

// A block works on an unused bucket, is audited, adds no strike and never shortens a ban.
func TestBlock(t *testing.T) {
	withBans(t, func(c testService, send func(string)) {
		const red = "block|paid|header.X-Team=Red client.ip=127.0.0.1|"
		c.rejects(red, "requires an expiry")
		c.rejects(red+"||366d", "within 365 days")
		c.rejects(red+"5||1h", "does not accept an amount")
		c.rejects("block|paid|header.X-Team=red|||1h", "exactly the key parts")
		c.rejects("block|slots|identity.org=acme|||1h", "does not support blocks")
		c.mustChange(red + "||1h|abuse")
		c.contains(c.history(callers.Filter{Name: "RED"}), "(abuse): not banned -> banned until 2000-01-01T01:00:")
		c.contains(c.mustChange(red+"||1m").Warnings, "does not shorten")
		send("path=/paid Team=reD")
		c.wantUsage("RED", "left 0, ban 1h0m0s, strikes 0")
		c.mustChange("reset|paid|header.X-Team=red")
		c.wantUsage("RED", "left 5, ban 0s")
	})
}

// An override from before the key was lower-cased is flagged, and can be removed.
func TestOverrideFromBeforeLower(t *testing.T) {
	withBans(t, func(c testService, _ func(string)) {
		c.usePolicy("limits: {page: {key: path, limit: 1/s}}")
		c.mustChange("set|page|path=/A|deny")
		c.usePolicy("limits: {page: {key: lower(path), limit: 1/s}}")
		c.contains(c.list(callers.Filter{})[0].Idle, `keys have "/A" as "/a"`)
		c.mustChange("remove|page|path=/A")
	})
}

// The caller leaves before the reset is recorded, or just after. Either way the block stays, and the
// history does not end with a reset that seems to have happened.
func TestAbandonedResetKeepsBlock(t *testing.T) {
	for confirmations, want := range []string{"banned until", ledger.Abandoned} {
		withBans(t, func(c testService, _ func(string)) {
			change := callers.Change{Action: callers.Block, Limit: "login", For: map[string]string{"identity.id": "ann"}, Until: "1h"}
			if _, err := c.Change(c.t.Context(), "root", change); err != nil {
				c.t.Fatal(err)
			}
			left := confirmations
			ctx := protocol.WithCallerProbe(c.t.Context(), func(context.Context) error {
				left--
				if left < 0 {
					return protocol.ErrCallerGone
				}
				return nil
			})
			change.Action, change.Until = callers.Reset, ""
			if _, err := c.Change(protocol.OutliveCaller(ctx), "root", change); err == nil {
				c.t.Error("the abandoned reset succeeds")
			}
			c.contains(slices.Collect(c.node.Ledger().View().History())[0].After, want)
			result, err := c.Change(c.t.Context(), "root", change)
			if err != nil || len(result.Changes) != 1 {
				c.t.Fatalf("the repeated reset returns %+v, %v", result, err)
			}
			c.contains(result.Changes[0].Before, "banned until")
		})
	}
}
