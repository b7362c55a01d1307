package callers_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/money"
)

// An adjustment is an admin's correction of one bucket's spend. Changes are written as
// action|limit|key parts|amount|id.

func (c testService) rejects(line, text string) {
	c.t.Helper()
	if _, err := c.Change(c.t.Context(), "bo", changeOf(line)); err == nil || !strings.Contains(err.Error(), text) {
		c.t.Errorf("%s: %v, expected %q", line, err, text)
	}
}

const adjustAcme = "adjust|team|identity.org=acme|"

// Adjustments are exact and idempotent, even on unused, overspent or blocked budgets, and with open
// reservations.
func TestAdjust(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.rejects("adjust|tokens|identity.id=ann|+1|a", "exactly one bucket")
		c.rejects("adjust|rate|identity.id=ann|+1|a", "only a quota")
		c.useBudget("usd", "quota 20 per month")
		c.mustChange(adjustAcme + "+5|a")
		c.spend(3*money.One, "call")
		c.rejects(adjustAcme+"-5.01|b", "negative")
		c.mustChange(adjustAcme + "-4.75|b")
		c.wantTeam(`"spent":"0.25","reserved":"3.00"`)
		if _, err := c.node.Settle(t.Context(), bucket.Settlement{Key: "4$team4:acme", ID: "call", Cost: money.One}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute) // the holder forgets request IDs
		c.mustChange(adjustAcme + "+5.00|a")
		c.mustChange(adjustAcme + "-4.75|b")
		c.wantTeam(`"spent":"1.25"`)
		c.mustChange(adjustAcme + "+218.75|c")
		c.rejects(adjustAcme+"+0.01|d", "above 220.00")
		c.mustChange("set|team|identity.org=acme|deny")
		c.mustChange(adjustAcme + "-100|d")
		c.wantTeam(`"spent":"120.00"`)
		if h := c.history(callers.Filter{}); len(h) != 5 ||
			!strings.HasSuffix(h[0], "spent 220.00 -> spent 120.00, by adjustment d of -100.00") {
			t.Errorf("history: %q", h)
		}
	})
}

// A lossyNode loses the responses to refunds.
type lossyNode struct{ *cluster.Node }

func (n lossyNode) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	_, _ = n.Node.GiveBack(ctx, r)
	return bucket.Decision{}, protocol.ErrPeerLost
}

func TestInterruptedAdjustmentCountsOnce(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.useBudget("usd", "quota 20 per month")
		c.spend(10*money.One, "")
		s, err := callers.New(callers.Config{Node: lossyNode{c.node}, Rules: c.rules})
		if err != nil {
			t.Fatal(err)
		}
		lossy := testService{Service: s, t: t}
		lossy.rejects(adjustAcme+"-6|a", "repeat it with the same ID")
		c.mustChange(adjustAcme + "-6|a")
		lossy.rejects(adjustAcme+"-1|b", "repeat it with the same ID")
		time.Sleep(2 * time.Minute)
		c.rejects(adjustAcme+"-1|b", "may have been applied")
		c.wantTeam(`"spent":"3.00"`)
	})
}

// An unreplicatedNode applies refunds, but its heir does not confirm them.
type unreplicatedNode struct{ *cluster.Node }

func (n unreplicatedNode) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := n.Node.GiveBack(ctx, r)
	d.Degraded = true
	return d, err
}

func TestUnreplicatedAdjustmentIsNotConfirmed(t *testing.T) {
	withTestService(t, func(t *testing.T, c testService) {
		c.useBudget("usd", "quota 20 per month")
		c.spend(10*money.One, "")
		s, err := callers.New(callers.Config{Node: unreplicatedNode{c.node}, Rules: c.rules})
		if err != nil {
			t.Fatal(err)
		}
		testService{Service: s, t: t}.rejects(adjustAcme+"-6|a", "repeat it with the same ID")
		c.mustChange(adjustAcme + "-6|a")
		c.wantTeam(`"spent":"4.00"`)
	})
}
