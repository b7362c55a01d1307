package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Without a holder, callers that honor RetryAfter get the node's share (equal fraction) of the rate.
func TestSharesForCallersWhoWait(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for members, part := range map[int]int{2: 30, 3: 20} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, names(members)...)
			n := c.Node("n00")
			for _, name := range names(members)[1:] {
				c.Freeze(name)
			}
			time.Sleep(10 * time.Second)
			for _, all := range []bool{false, true} {
				r := bucket.Request{Key: fmt.Sprint("patient ", all), Limit: limit(t, "60/m burst 2"), Cost: 1}
				got, late := 0, 0
				for began := time.Now(); time.Since(began) < time.Minute; {
					d := checkOne(t, n, r, all)
					if !d.Allowed {
						time.Sleep(d.RetryAfter)
						if d = checkOne(t, n, r, all); !d.Allowed {
							late++
							continue
						}
					}
					got++
				}
				if got < part || got > part+2 || late > 0 {
					t.Errorf("one of %d, all or nothing %v: %d admitted in a minute, %d denied again; want %d and 0",
						members, all, got, late, part)
				}
			}
			if s := n.Status(); s.Outage < time.Minute || s.Holders != members {
				t.Errorf("Status reports %v without a quorum of %d", s.Outage, s.Holders)
			}
		})
	}
}

// checkOne checks r, optionally with a second limit that has room only if denials are rolled back.
func checkOne(t *testing.T, n *cluster.Node, r bucket.Request, all bool) bucket.Decision {
	t.Helper()
	if !all {
		d, err := n.Check(context.Background(), r)
		if err != nil || !d.Degraded {
			t.Fatalf("Check = %+v, %v; want it degraded", d, err)
		}
		return d
	}
	ds, err := n.CheckAll(context.Background(), []bucket.Request{{Key: "wide", Limit: limit(t, "80/m burst 21"), Cost: 1}, r})
	if err != nil {
		t.Fatal(err)
	}
	return ds[max(ds.DeniedBy(), 0)]
}

// If neither side of a network partition has a quorum, nodes split a quota's known remainder.
// Otherwise the minority admits nothing.
func TestSharesOfQuotas(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	for members, want := range map[int]int{2: 60, 3: 60} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, names(members)...)
			quota := limit(t, "quota 100")
			for i := range 10 {
				if got := c.Spend(fmt.Sprint(i), quota, 40); got != 40 {
					t.Fatalf("%d of 40 allowed", got)
				}
			}
			time.Sleep(time.Second) // for the replicas
			c.Cut("n00")
			time.Sleep(10 * time.Second)
			for i := range 10 {
				if got := c.Spend(fmt.Sprint(i), quota, 200); got != want {
					t.Errorf("%d nodes in a network partition: %d admitted of the %d left", members, got, want)
				}
			}
			c.Heal()
			time.Sleep(30 * time.Second)
			c.Settle()
			for i := range 10 {
				if got := c.Spend(fmt.Sprint(i), quota, 200); got != 0 {
					t.Errorf("%d nodes after the network partition: %d admitted of a quota that is spent", members, got)
				}
			}
		})
	}
}

func TestIsolatingHolderAndHeirGrantsSecondBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, names(5)...)
		quota, cut := limit(t, "quota 10"), map[string]bool{"n00": true, "n01": true}
		var lost, kept string
		for i := 0; lost == "" || kept == ""; i++ {
			key := fmt.Sprint("key ", i)
			at, err := c.Node("n04").Locate(key)
			if err != nil {
				t.Fatal(err)
			}
			switch holder, heir := cut[string(at.Holder)], cut[string(at.Heir)]; {
			case holder && heir:
				lost = key
			case holder:
				kept = key
			}
		}
		spend := func(key string) (got int) {
			for range 20 {
				r := bucket.Request{Key: key, Limit: quota, Cost: 1, Durability: bucket.Async, ColdStart: bucket.Full}
				d, err := c.Node("n04").Check(context.Background(), r)
				if err != nil || d.Degraded {
					t.Fatalf("Check = %+v, %v; want a holder's response", d, err)
				}
				if d.Allowed {
					got++
				}
			}
			return got
		}
		if a, b := spend(lost), spend(kept); a != 10 || b != 10 {
			t.Fatalf("%d and %d of 10 admitted", a, b)
		}
		time.Sleep(time.Second)
		c.Cut("n00", "n01")
		time.Sleep(10 * time.Second)
		if got := spend(kept); got != 0 {
			t.Errorf("a key whose heir is on the larger side: %d more admitted, want none", got)
		}
		if got := spend(lost); got != 10 {
			t.Errorf("a key whose heir is isolated too: %d more admitted, want a new burst of 10", got)
		}
	})
}

func TestForgetAfterEndsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setup := clustertest.Setup{Config: func(c *cluster.Config) { c.ForgetAfter = time.Minute }}
		c := clustertest.StartWith(t, setup, "a", "b")
		r := bucket.Request{Key: "k", Limit: limit(t, "10/s"), Cost: 1}
		c.Freeze("b")
		for _, want := range []bool{true, false} {
			time.Sleep(40 * time.Second)
			d, err := c.Node("a").Check(context.Background(), r)
			s := c.Node("a").Status()
			if err != nil || d.Degraded != want || (s.Outage > 0) != want || (s.Trouble() != "") != want || !s.Ready {
				t.Errorf("degraded is %v, %v, and the status %+v; want %v", d.Degraded, err, s, want)
			}
		}
	})
}
