package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Status.Repeated counts cached denials served. internal/denials/planted_test.go checks that these
// tests find planted bugs.

// Load at 100 times the limit barely reaches the holder.
func TestAbuseCostsTheHolderNothing(t *testing.T) {
	testtier.Slow(t)
	for name, jitter := range map[string]time.Duration{"steady": 0, "jitter": 3 * time.Millisecond} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { abuse(t, jitter) }) })
	}
}

// abuse floods one node's key from the two others.
func abuse(t *testing.T, jitter time.Duration) {
	t.Helper()
	c := clustertest.Start(t, "a", "b", "c")
	rng := rand.New(rand.NewPCG(1, 0))
	key, l := c.KeyAt("b", "key"), limit(t, "100/s burst 10")
	repeated := func() uint64 { return c.Node("a").Status().Repeated + c.Node("c").Status().Repeated }
	before, began := repeated(), time.Now()
	var asked, allowed atomic.Int64
	var callers sync.WaitGroup
	for _, name := range []string{"a", "c", "a", "c", "a", "c"} {
		callers.Go(func() {
			for time.Since(began) < 5*time.Second {
				d, err := c.Node(name).Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1})
				if err != nil || d.Degraded {
					t.Errorf("%+v, %v", d, err)
				}
				asked.Add(1)
				if d.Allowed {
					allowed.Add(1)
				}
				time.Sleep(300 * time.Microsecond)
			}
		})
	}
	for time.Since(began) < 5*time.Second {
		c.Net.SetLatency(200*time.Microsecond + time.Duration(rng.Int64N(int64(jitter)+1)))
		time.Sleep(250 * time.Microsecond)
	}
	callers.Wait()
	took := time.Since(began).Seconds()
	if most := 10 + 100*took; float64(allowed.Load()) > most || float64(allowed.Load()) < 0.97*most {
		t.Errorf("%d allowed in %v s, want %v, and not 3%% less", allowed.Load(), took, most)
	}
	at := float64(asked.Load()) - float64(repeated()-before)
	t.Logf("called %d, of the holder %v, allowed %d", asked.Load(), at, allowed.Load())
	if most := 1.1*2*100*took + 20; at > most {
		t.Errorf("the holder was called %v times in %v s, want at most %v", at, took, most)
	}
}

// wrongDenial runs random operations, and describes the first stale cached denial, or returns "".
func wrongDenial(t *testing.T, seed uint64) (wrong string) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		rng := rand.New(rand.NewPCG(seed, 0))
		key, full := c.KeyAt("b", "key"), c.KeyAt("c", "full")
		limits := []bucket.Limit{
			limit(t, "10/s burst 5"), limit(t, "7/m burst 3"), limit(t, "quota 4"), limit(t, "window 5 per 2s"),
			limit(t, "20/s burst 4 queue 3"),
		}
		l, none := limits[rng.IntN(len(limits))], limit(t, "quota 1")
		names := []string{"a", "b", "c"}
		check := func(name string, reqs ...bucket.Request) bucket.Decisions {
			all, err := c.Node(name).CheckAll(context.Background(), reqs)
			if len(reqs) == 1 {
				var d bucket.Decision
				d, err = c.Node(name).Check(context.Background(), reqs[0])
				all = bucket.Decisions{d}
			}
			if err != nil {
				t.Fatal(err)
			}
			return all
		}
		_ = check("a", bucket.Request{Key: full, Limit: none, Cost: 1})
		for range 120 {
			if wrong != "" {
				return
			}
			switch name := names[rng.IntN(len(names))]; rng.IntN(11) {
			case 0:
				// Reset returns once all nodes have dropped their denials
				if err := c.Node(name).Reset(context.Background(), key); err != nil {
					t.Fatal(err)
				}
			case 1: // the second request is denied, so the first is refunded
				_ = check(name, bucket.Request{Key: key, Limit: l, Cost: 1 + rng.Int64N(2)},
					bucket.Request{Key: full, Limit: none, Cost: 1})
				synctest.Wait()
			case 10:
				if _, err := c.Node(name).GiveBack(context.Background(),
					bucket.Request{Key: key, Limit: l, Cost: 1 + rng.Int64N(4)}); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			case 2, 3:
				time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
			default:
				r := bucket.Request{Key: key, Limit: l, Cost: 1 + rng.Int64N(2)}
				d := check(name, r)[0]
				if d.Source != bucket.FromDenial {
					continue
				}
				cost := r.Cost
				r.Cost = 0
				if is := check("b", r)[0]; is.Remaining >= cost || d.Allowed {
					wrong = fmt.Sprintf("%s repeats %+v for %d of %v while there is %+v", name, d, cost, l, is)
				}
			}
		}
	})
	return wrong
}

func TestDenialNeverWrong(t *testing.T) {
	testtier.Slow(t)
	seeds := uint64(12)
	if raceEnabled {
		seeds = 2
	}
	for seed := range seeds {
		if wrong := wrongDenial(t, seed); wrong != "" {
			t.Errorf("seed %d: %s", seed, wrong)
		}
	}
}

func TestFailoverDropsCachedDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		time.Sleep(2 * time.Second) // the initial full replication would include even an ephemeral bucket
		r := bucket.Request{Key: c.KeyAt("b", "key"), Limit: limit(t, "quota 3"), Cost: 3, Durability: bucket.Ephemeral}
		for range 2 {
			if _, err := c.Node("a").Check(context.Background(), r); err != nil {
				t.Fatal(err)
			}
		}
		c.Kill("b")
		c.Settle()
		if d, err := c.Node("a").Check(context.Background(), r); err != nil || !d.Allowed {
			t.Errorf("with a new holder and a full bucket: %+v, %v; want it allowed", d, err)
		}
	})
}

// Two requests for one key exceed its limit together. That says nothing about either one alone.
func TestDenialOfRepeatedKeyIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		r := bucket.Request{Key: c.KeyAt("b", "key"), Limit: limit(t, "5/h"), Cost: 3}
		if ds, err := c.Node("a").CheckAll(t.Context(), []bucket.Request{r, r}); err != nil || ds.Allowed() {
			t.Fatalf("twice 3 of 5 tokens: %+v, %v; want a denial", ds, err)
		}
		if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed {
			t.Errorf("3 of 5 tokens: %+v, %v; want it allowed", d, err)
		}
	})
}
