package deployment

import (
	"flag"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

var (
	nodes       = flag.Int("nodes", 24, "the size of the fleet")
	partitions  = flag.Int("partitions", 1024, "the number of partitions of the ring")
	modelGossip = flag.Bool("model-gossip", false, "replace memberlist by a model, which takes far less processor time")
)

const (
	// countTime is how long the test counts messages at rest, and under load.
	countTime = 4 * time.Second

	// maxMoves is how often a deployment may move a partition on average.
	maxMoves = 1.5
)

// A deployment of all nodes refuses no user who is within a limit, forgets no quota and admits nothing above a limit. It moves a
// partition about once, and leaves the fleet with as many holders as before.
func TestDeployment(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t, *nodes, *partitions)
		f.add(1)
		f.add(f.size - 1)
		f.checkHolders("before", f.settle())
		l := newLoad(t, f)
		forSpenders(l.spend)
		time.Sleep(3 * time.Second) // until the holders rest
		f.count()

		time.Sleep(countTime)
		t.Log(f.count().rows("at rest"))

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
		l.judge(t, ran)
		if missing := f.missing(); len(missing) > 0 {
			t.Errorf("%d nodes that have left count as missing: %v", len(missing), missing)
		}
		moved := float64(during.handedOver+f.count().handedOver) / float64(f.partitions)
		if moved < 1 || moved > maxMoves {
			t.Errorf("a partition was handed over %.2f times, want 1 to %v", moved, maxMoves)
		}
		t.Logf("the deployment took %v and moved a partition %.2f times; the slowest of %d checks took %v", took, moved, l.answered, l.slowest)
	})
}

// checkHolders fails the test unless the fleet has about the square root of its size as holders, and at least seven. During a
// deployment the fleet is a quarter larger, and a node that is called then stays a holder.
func (f *fleet) checkHolders(when string, holders int) {
	f.t.Helper()
	usual := func(size int) int { return min(size, max(7, int(math.Sqrt(float64(size))))) }
	f.t.Logf("%d of %d nodes hold %s the deployment", holders, f.size, when)
	if least, most := usual(f.size), usual(f.size+(f.size+3)/4); holders < least || holders > most {
		f.t.Errorf("%d holders %s the deployment, want %d to %d", holders, when, least, most)
	}
}

// rows returns the counts of a node in a second, as rows of a table in Markdown.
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
