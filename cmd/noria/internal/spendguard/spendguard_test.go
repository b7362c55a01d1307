package spendguard

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/failure"
)

func errorOf(_ any, err error) error { return err }

// No operation of a client lowers a budget's spend, except for settling its own reservation.
func TestOnlyOwnSettlementLowersSpend(t *testing.T) {
	p := budgetPolicy(t)
	synctest.Test(t, func(t *testing.T) {
		const key = "4$user3:ann"
		expect := func(got, want error) {
			t.Helper()
			if !errors.Is(got, want) {
				t.Fatalf("got %v, expected %v", got, want)
			}
		}
		n, ctx, sender := clustertest.Start(t, "a").Node("a"), t.Context(), "shop"
		rules, err := admit.New(admit.Config{Policy: p}.At(n))
		expect(err, nil)
		g := Guard{
			Node: n, Budgets: &Registry{Node: n, Rules: rules}, Sender: func(context.Context) (string, bool) { return sender, false },
		}
		own := bucket.Request{
			Key: key, Limit: bucket.MustParseLimit("quota 1000000000 per month"), Cost: 100, ID: "call", Reserve: time.Minute,
		}
		budget := bucket.Request{Key: key, Limit: own.Limit}
		expectUsed := func(used int64) {
			t.Helper()
			if d, err := n.Peek(ctx, key, own.Limit); err != nil || d.Remaining != own.Limit.Burst-used {
				t.Fatalf("%d remain (%v), expected %d used", d.Remaining, err, used)
			}
		}
		expect(errorOf(n.Check(ctx, own)), nil) // the gateway's reservation has the same ID
		expect(errorOf(g.CheckAll(ctx, []bucket.Request{own})), nil)
		for _, limit := range []string{"1000/s", "quota 5 per day", "quota 5", "quota 5 per month ban 1h", "sliding 5 per 1s", "deny"} {
			r := bucket.Request{Key: key, Limit: bucket.MustParseLimit(limit)}
			each := []*cluster.SingleCheck{{Request: r}, {Request: bucket.Request{Key: "2$a plain key", Limit: r.Limit}}}
			g.CheckEach(ctx, each)
			expect(each[0].Err, failure.ErrForbidden)
			expect(each[1].Err, nil)
			expect(errorOf(g.CheckLeft(ctx, r)), failure.ErrForbidden)
			expect(errorOf(g.Drain(ctx, r)), failure.ErrForbidden)
			expect(errorOf(g.CheckAll(ctx, []bucket.Request{r})), failure.ErrForbidden)
		}
		expect(errorOf(g.Check(ctx, bucket.Request{Key: key, Limit: bucket.MustParseLimit("quota 1 per month"), Cost: 1})), nil)
		expect(errorOf(g.GiveBack(ctx, own)), failure.ErrForbidden)
		expect(g.Charge(ctx, own), failure.ErrForbidden)
		expect(errorOf(g.Lookup(ctx, nil)), failure.ErrForbidden)
		expect(errorOf(g.Lend(ctx, "b", lease.Renewal{Request: own})), cluster.ErrNotLent)
		expect(g.Reset(ctx, key), failure.ErrForbidden)
		expect(g.Block(ctx, budget, time.Hour), failure.ErrForbidden)
		expect(g.Block(ctx, bucket.Request{Key: "plain", Limit: own.Limit}, time.Hour), nil)
		expect(errorOf(g.Settle(ctx, bucket.Settlement{Key: key, ID: "call", Outcome: bucket.Cleared})), failure.ErrForbidden)
		sender = "search"
		expect(errorOf(g.Settle(ctx, bucket.Settlement{Key: key, ID: "call"},
			bucket.Settlement{Key: key, ID: scopedID("shop", "call")})), nil)
		expectUsed(200)
		sender = "shop"
		expect(errorOf(g.Settle(ctx, bucket.Settlement{Key: key, ID: "call", Cost: 7})), nil)
		expectUsed(107)
		g.AllowsResets = true
		expect(g.Block(ctx, bucket.Request{Key: key, Limit: bucket.MustParseLimit("1000/s")}, time.Second), failure.ErrForbidden)
		expect(g.Block(ctx, bucket.Request{Key: key, Limit: bucket.MustParseLimit("quota 1 per month")}, time.Second), nil)
		if d, err := n.Check(ctx, budget); !d.Banned {
			t.Errorf("after Block: %+v, %v", d, err)
		}
		time.Sleep(time.Second)
		expectUsed(107)
		expect(g.Reset(ctx, key), nil)
		expectUsed(0)
	})
}

func TestResetThatIsAbandonedAfterItsRecordSaysSo(t *testing.T) {
	p := budgetPolicy(t)
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		g := guardAt(t, n, p)
		g.AllowsResets = true
		r := bucket.Request{Key: "4$user3:ann", Limit: bucket.MustParseLimit("quota 100 per month"), Cost: 70}
		if _, err := n.Check(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		history := func() []ledger.Record { return slices.Collect(n.Ledger().View().History()) }
		err := g.Reset(protocol.WithCallerProbe(t.Context(), func(context.Context) error {
			if len(history()) > 0 {
				return protocol.ErrCallerGone
			}
			return nil
		}), r.Key)
		if all := history(); !errors.Is(err, protocol.ErrCallerGone) || len(all) != 2 || all[0].After != ledger.Abandoned {
			t.Errorf("Reset returns %v, and the history is %+v", err, all)
		}
		if d, err := n.Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != 30 {
			t.Errorf("%d remain (%v), expected 30", d.Remaining, err)
		}
	})
}
