package spendguard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy"
)

// budgetPolicy returns a policy with the budget "user".
func budgetPolicy(t *testing.T) *policy.Policy {
	t.Helper()
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	if err := os.WriteFile(prices, []byte("m: {input: 1, output: 2}"), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := policy.Parse("noria.yaml", fmt.Appendf(nil,
		"prices: {file: %q}\nlimits: {user: {unit: usd, key: identity.id, limit: quota 1 per month}}", prices), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// guardAt returns the guard of an API client at n. p may be nil.
func guardAt(t *testing.T, n *cluster.Node, p *policy.Policy) *Guard {
	t.Helper()
	rules, err := admit.New(admit.Config{Policy: p}.At(n))
	if err != nil {
		t.Fatal(err)
	}
	return &Guard{Node: n, Budgets: &Registry{Node: n, Rules: rules}, Sender: func(context.Context) (string, bool) { return "shop", false }}
}

// A node without the policy protects budgets, also after the nodes with it are gone, and decides similar keys.
func TestBudgetsAreKnownWithoutPolicy(t *testing.T) {
	p := budgetPolicy(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		with, without := guardAt(t, c.Node("a"), p), guardAt(t, c.Node("b"), nil)
		expect := func(when string, g *Guard, key string, want error) {
			t.Helper()
			_, err := g.GiveBack(t.Context(), bucket.Request{Key: key, Limit: bucket.MustParseLimit("5/m"), Cost: 1})
			if !errors.Is(err, want) {
				t.Errorf("%s, a refund of %s gets %v, expected %v", when, key, err, want)
			}
		}
		expect("without any policy", without, "5$offer", nil)
		c.Node("a").SetPolicy(1)
		time.Sleep(time.Second)
		expect("with the policy", with, "5$offer", nil)
		expect("beside an earlier release", without, "4$user3:ann", failure.ErrForbidden)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := with.Budgets.Run(ctx); err != nil {
			t.Fatal(err)
		}
		expect("beside the policy", without, "5$offer", nil)
		c.Leave("a")
		expect("after the policy has left", without, "4$user3:ann", failure.ErrForbidden)
	})
}

// A client can settle a reservation under its own ID only while those of fa8e2f1a may be open, and
// never another client's.
func TestUnscopedReservations(t *testing.T) {
	p := budgetPolicy(t)
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		g := guardAt(t, n, p)
		settles := func(id string) bool {
			r := bucket.Request{
				Key: "4$user3:ann", Limit: bucket.MustParseLimit("quota 1000000000 per month"), Cost: 9, ID: id, Reserve: time.Hour,
			}
			if _, err := n.Check(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			results, err := g.Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: id, Cost: 1})
			return err == nil && results[0].Known
		}
		g.Budgets.unscopedUntil.Store(time.Now().Add(time.Minute).UnixNano())
		if !settles("job") || settles(scopedID("search", "job")) {
			t.Error("after the upgrade, expected to settle only the unscoped reservation")
		}
		time.Sleep(time.Minute)
		if settles("later") {
			t.Error("an admin's reservation was settled")
		}
	})
}
