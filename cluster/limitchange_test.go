package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestMonthlySpendSurvivesLimitChangeAndRestart(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		names := []string{"a", "b", "c", "d"}
		c := clustertest.StartWith(t, setup, names...)
		month := limit(t, "quota 100 per month")
		c.Spend("ann", month, 80)
		c.Spend("ann", limit(t, "1000/s"), 1)
		time.Sleep(time.Second)
		c.Leave(c.Holder("ann"))
		c.Settle()
		c.Kill(c.Holder("ann"))
		c.Settle()
		names = c.Names()
		forgetMissing(t, c.Node(names[0]))
		for _, name := range names {
			c.Leave(name)
		}
		time.Sleep(time.Hour)
		if got := clustertest.StartWith(t, setup, names...).Spend("ann", month, 100); got != 20 {
			t.Errorf("%d tokens were left, want 20", got)
		}
	})
}

func TestSyncLimitChangeReplicatesMonthlySpend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		key, month := c.KeyAt("b", "key"), limit(t, "quota 100 per month")
		for _, r := range []bucket.Request{{Limit: month, Cost: 80}, {Limit: limit(t, "1000/s"), Cost: 1}} {
			r.Key, r.Durability = key, bucket.Sync
			if d, err := c.Node("b").Check(t.Context(), r); err != nil || !d.Allowed {
				t.Fatalf("%+v, %v", d, err)
			}
		}
		c.Kill("b")
		c.Settle()
		time.Sleep(time.Second)
		if got := c.Spend(key, month, 100); got != 20 {
			t.Errorf("%d tokens were left, want 20", got)
		}
	})
}

func TestRaisedLimitBypassesCachedDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		key := c.KeyAt("b", "key")
		check := func(text string) bucket.Decision {
			d, err := c.Node("a").Check(t.Context(), bucket.Request{Key: key, Limit: limit(t, text), Cost: 10})
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		check("quota 10 per day") // takes all tokens
		check("quota 10 per day") // is denied by the holder
		if d := check("quota 10 per day"); d.Source != bucket.FromDenial {
			t.Fatalf("%+v, want a cached denial", d)
		}
		if d := check("quota 25 per day"); !d.Allowed || d.Remaining != 5 {
			t.Errorf("%+v, want it allowed with 5 left", d)
		}
	})
}

// Without a quorum, nodes split what is left under the new limit.
func TestSharesAfterAnotherLimit(t *testing.T) {
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		const keys = 4
		for i := range keys {
			c.Spend(fmt.Sprint(i), limit(t, "quota 50 per month"), 40)
			if i%2 == 1 {
				c.Spend(fmt.Sprint(i), limit(t, "1000/s"), 1)
			}
		}
		time.Sleep(time.Second)
		c.Cut("a")
		time.Sleep(10 * time.Second)
		for i := range keys {
			if got := c.Spend(fmt.Sprint(i), limit(t, "quota 100 per month"), 200); got != 60 {
				t.Errorf("%d tokens of key %d were left, want 60", got, i)
			}
		}
	})
}
