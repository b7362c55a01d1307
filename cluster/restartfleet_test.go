package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// stopAll tells all nodes to leave within a second, as a scale to zero does. So handoffs are under way when their receivers leave.
func (f *budgetFleet) stopAll(rng *rand.Rand) {
	names := f.Names()
	left := make(chan string, len(names))
	for _, name := range names {
		node, wait := f.Node(name), time.Duration(rng.IntN(1000))*time.Millisecond
		go func() {
			time.Sleep(wait)
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			if err := node.Leave(ctx); err != nil {
				f.t.Errorf("%s.Leave: %v", name, err)
			}
			left <- name
		}()
	}
	for range names {
		f.Kill(<-left)
	}
}

// A fleet whose nodes stop at about the same time starts again with all partitions and all spending.
func TestOverlappingStopsLoseNothing(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for seed := range *budgetSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 43))
				names := []string{"a", "b", "c", "d", "e"}[:3+2*(seed%2)]
				f := startBudgetsOn(t, 1024, 0, names...)
				f.Net.SetLatency(time.Duration(rng.IntN(60)) * time.Millisecond / 2)
				f.spend("a", bucket.Empty)
				if rng.IntN(2) == 0 {
					f.kill("b")
					time.Sleep(time.Second)
					f.Add("b")
				}
				f.stopAll(rng)
				f.Add(names...)
				f.verify()
			})
		})
	}
}

// The answers to the claims of a restart describe a saved copy of each partition. They must fit into a message with the number of
// partitions that real fleets have.
func TestRestartWithAllPartitions(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	bubble.Test(t, func(t *testing.T) {
		f := startBudgetsOn(t, 0, 0, "a", "b")
		f.spend("a", bucket.Empty)
		f.Leave("a")
		f.Leave("b")
		f.Add("a", "b")
		f.verify()
	})
}
