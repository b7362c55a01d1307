package deployment

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// This test replaces every pod of a simulated cluster under load. A gateway is a node with no
// partitions and no vote.

var (
	nodes       = flag.Int("nodes", 24, "the size of the cluster")
	partitions  = flag.Int("partitions", 1024, "the number of partitions of the ring")
	quarterTime = flag.Duration("quarter", 2500*time.Millisecond, "the time in which a quarter of the pods is started, or told to stop")
	modelGossip = flag.Bool("model-gossip", false, "replace memberlist by a model, which takes far less CPU time")
)

const (
	countTime = 4 * time.Second

	// maxMoves is how often a deployment may move a partition on average.
	maxMoves = 1.5
)

// A rollout causes no wrong decision, moves each partition about once, and keeps the holder count.
func TestDeployment(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t, *nodes, *partitions)
		f.add(1)
		f.add(f.size - 1)
		holders := f.settle()
		f.checkHolders("before", holders)
		l := newLoad(t, f)
		forSpenders(l.spend)
		time.Sleep(3 * time.Second) // until the holders are idle
		f.count()

		time.Sleep(countTime)
		atRest := f.count()
		t.Log(atRest.rows("at rest"))
		f.checkIdleTraffic(atRest, holders)

		began, stop := time.Now(), l.start()
		time.Sleep(countTime)
		t.Log(f.count().rows("under load"))

		deployed := time.Now()
		f.deploy()
		took, during := time.Since(deployed), f.count()
		t.Log(during.rows("deployment"))

		f.checkHolders("after", f.settle())
		stop()
		ran := time.Since(began)
		forSpenders(l.checkSpent)
		l.verify(t, ran)
		if missing := f.missing(); len(missing) > 0 {
			t.Errorf("%d nodes that have left count as missing: %v", len(missing), missing)
		}
		moved := float64(during.handedOver+f.count().handedOver) / float64(f.partitions)
		if moved < 1 || moved > maxMoves {
			t.Errorf("a partition was handed over %.2f times, want 1 to %v", moved, maxMoves)
		}
		t.Logf("the deployment took %v and moved a partition %.2f times; the slowest of %d checks took %v",
			took, moved, l.completed, l.slowest)
	})
}

// checkIdleTraffic compares the counts with package cost's model.
func (f *testCluster) checkIdleTraffic(atRest tally, holders int) {
	f.t.Helper()
	model, gateway, holder := cost.Fleet{Holders: holders, Gateways: f.size - holders}, atRest.gateway, atRest.holder
	err := cost.Near("heartbeats of a holder at rest", holder[heartbeats]/holder[seconds], model.IdleHeartbeats())
	if model.Gateways > 0 {
		err = errors.Join(err, cost.Near("heartbeats of a gateway at rest", gateway[heartbeats]/gateway[seconds], model.GatewayHeartbeats()))
	}
	if err != nil {
		f.t.Error(err)
	}
}

// checkHolders allows for promotions during the rollout's 25% surge.
func (f *testCluster) checkHolders(when string, holders int) {
	f.t.Helper()
	f.t.Logf("%d of %d nodes hold %s the deployment", holders, f.size, when)
	if least, most := cost.Auto(f.size).Holders, cost.Auto(f.size+(f.size+3)/4).Holders; holders < least || holders > most {
		f.t.Errorf("%d holders %s the deployment, want %d to %d", holders, when, least, most)
	}
}

// rows formats per-node rates as a Markdown table.
func (t tally) rows(phase string) string {
	var b strings.Builder
	b.WriteString("\n| role | phase | " + strings.Join(counterNames(), " | ") + " |")
	for at, c := range []counts{t.gateway, t.holder} {
		fmt.Fprintf(&b, "\n| %s | %s |", []string{"gateway", "holder"}[at], phase)
		for i := packets; i < counters; i++ {
			fmt.Fprintf(&b, " %.1f |", c[i]/c[seconds])
		}
	}
	return b.String()
}
