package cluster_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A finishing node is shutting down, but still has requests to complete and settle. bucket.Empty
// rejects keys whose buckets were lost, so a loss cannot pass unnoticed.

// stopAfter stops n as noria serve does. work simulates in-flight requests.
func stopAfter(t *testing.T, n *cluster.Node, work func()) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	finishing := cluster.BeginFinishing(n)
	if err := n.HandOver(ctx); err != nil {
		t.Error(err)
	}
	work()
	for finishing.Done(); finishing.IsNeeded() && ctx.Err() == nil; {
		time.Sleep(10 * time.Millisecond)
	}
	if err := n.Leave(ctx); err != nil || ctx.Err() != nil {
		t.Errorf("Leave: %v, %v", err, ctx.Err())
	}
}

// Three nodes tolerate a crash while one of them finishes its requests.
func TestFinishingNodeKeepsQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		stopAfter(t, f.Node("a"), func() {
			time.Sleep(10 * time.Second)
			if held := f.Node("a").Status().Partitions; held != 0 {
				t.Errorf("a still holds %d partitions", held)
			}
			f.Kill("b")
			time.Sleep(10 * time.Second)
			if rejected := f.spend("a", bucket.Empty) + f.spend("c", bucket.Empty); rejected > 0 {
				t.Errorf("%d requests are rejected", rejected)
			}
		})
	})
}

// If all nodes stop, the one with long requests can still reserve and settle, and a restart remembers the cost.
func TestFinishingWhileAllStop(t *testing.T) {
	testtier.Slow(t)
	for name, c := range map[string]struct {
		nodes []string
		apart time.Duration
	}{
		"alone":    {[]string{"a"}, 0},
		"together": {[]string{"a", "b", "c", "d", "e"}, 0},
		"closely":  {[]string{"a", "b", "c"}, 150 * time.Millisecond},
		"in turn":  {[]string{"a", "b", "c"}, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, c.nodes...)
				f.spend("a", bucket.Empty)
				var stops sync.WaitGroup
				ended, release := make(chan string, len(c.nodes)), make(chan struct{})
				for i, name := range c.nodes {
					n := f.Node(name)
					stops.Go(func() {
						time.Sleep(time.Duration(i) * c.apart)
						stopAfter(t, n, func() {
							if i == 0 {
								<-release
							}
						})
						ended <- name
					})
				}
				for due := time.After(25 * time.Second); len(f.Names()) > 0; {
					select {
					case name := <-ended:
						f.Kill(name)
					case <-due:
						if rejected := f.spend("a", bucket.Empty); rejected > 0 {
							t.Errorf("%d requests are rejected", rejected)
						}
						close(release)
					}
				}
				stops.Wait()
				f.Add(c.nodes...)
				f.verify()
			})
		})
	}
}

func TestFinishingHandsOffToLateJoiner(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a")
		f.reserveAll()
		stopAfter(t, f.Node("a"), func() {
			time.Sleep(30 * time.Second)
			f.Launch("b")
			time.Sleep(20 * time.Second)
			if s := f.Node("b").Status(); !s.Ready || s.Partitions != 128 {
				t.Errorf("b has not taken over: %+v", s)
			}
			f.settleAll()
		})
		f.Kill("a")
		f.verify()
	})
}
