package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A new node counts toward the quorum only once an existing quorum admits it; until then it is
// Joining. Forget removes lost members from that count, and Status.Trouble explains an outage.

// joinMinority isolates a, joins d and e to it after the delay, and waits until they are ready.
func joinMinority(c *clustertest.Cluster, after time.Duration) {
	c.Cut("a")
	time.Sleep(after)
	c.Launch("d")
	c.Launch("e")
	c.Cut("a", "d", "e")
	time.Sleep(30 * time.Second)
}

// spendQuotas tries to exhaust 20 quotas of 3 at each named node.
func spendQuotas(t *testing.T, c *clustertest.Cluster, names ...string) (allowed int) {
	t.Helper()
	for _, name := range names {
		for i := range 60 {
			r := bucket.Request{
				Key: fmt.Sprint("k", i%20), Limit: limit(t, "quota 3"), Cost: 1, OnLost: bucket.Deny, Durability: bucket.Sync,
			}
			d, err := c.Node(name).Check(context.Background(), r)
			if err != nil {
				t.Fatal(err)
			}
			if d.Allowed {
				allowed++
			}
		}
	}
	return allowed
}

// The new nodes apply on_lost immediately, report why, and are admitted once the network heals.
func TestJoiningMinorityCreatesNoQuorum(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, after := range []time.Duration{0, time.Second, 10 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c")
				time.Sleep(time.Second)
				joinMinority(c, after)
				began := time.Now()
				if got := spendQuotas(t, c, "a", "d", "e"); got != 0 || time.Since(began) > time.Second {
					t.Errorf("the smaller side allows %d requests in %v, want none, immediately", got, time.Since(began))
				}
				if got := spendQuotas(t, c, "b", "c"); got != 60 {
					t.Errorf("the larger side allows %d requests, want 60", got)
				}
				if s := c.Node("d").Status(); !s.Ready || !s.Joining || s.Holders != 3 ||
					!strings.Contains(s.Trouble(), "noria members forget") {
					t.Errorf("d reports %q: %+v", s.Trouble(), s)
				}
				c.Heal()
				time.Sleep(30 * time.Second) // memberlist looks for lost members every 10 to 15 s
				c.Settle()
				if s := c.Node("d").Status(); s.Joining || s.Holders != 5 || s.Trouble() != "" {
					t.Errorf("after the network partition d reports %q: %+v", s.Trouble(), s)
				}
				if got := spendQuotas(t, c, "a", "d"); got != 0 {
					t.Errorf("after the network partition %d more requests are allowed", got)
				}
			})
		})
	}
}

func TestForgetAdmitsWaitingNodes(t *testing.T) {
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		joinMinority(c, 10*time.Second)
		if err := c.Node("d").Forget(context.Background(), []ring.Member{"b", "c"}, true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		for _, name := range []string{"a", "d", "e"} {
			if s := c.Node(name).Status(); s.Joining || !s.Deciding || s.Holders != 3 {
				t.Errorf("%s: %+v", name, s)
			}
		}
		if got := spendQuotas(t, c, "a", "d", "e"); got != 60 {
			t.Errorf("%d requests are allowed, want 60", got)
		}
	})
}
