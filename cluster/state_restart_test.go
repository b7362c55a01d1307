package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A claim is a node's request for the partitions assigned to it. bucket.Empty rejects keys whose
// buckets were lost, so a loss cannot pass unnoticed.

// stopAll stops all nodes within a second, as in a scale to zero, so receivers leave mid-handoff.
func (f *budgetCluster) stopAll(rng *rand.Rand) {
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

func TestOverlappingStopsLoseNothing(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for seed := range *budgetSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 43))
				names := []string{"a", "b", "c", "d", "e"}[:3+2*(seed%2)]
				f := startBudgetClusterWith(t, 1024, 0, names...)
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

// Claim responses describe each saved partition, and must fit in a message at the default ring size.
func TestRestartWithAllPartitions(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetClusterWith(t, 0, 0, "a", "b")
		f.spend("a", bucket.Empty)
		f.Leave("a")
		f.Leave("b")
		f.Add("a", "b")
		f.verify()
	})
}
