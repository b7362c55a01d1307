package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An undecided check is rejected because no holder confirmed it in time, not because of its limit.
// Its charges are rolled back, which is possible for store.HoldFor.

// A retryLoad simulates CheckAll clients that cancel at random, hedge across nodes, and retry with
// the same IDs.
type retryLoad struct {
	t     *testing.T
	c     *clustertest.Cluster
	nodes []*cluster.Node
	keys  []string
	quota bucket.Limit

	mu      sync.Mutex
	allowed map[string]int // requests with an allowed attempt, by key; guarded by mu
	denied  int            // guarded by mu
}

func (r *retryLoad) request(keys []string, id string) (reqs []bucket.Request) {
	for _, k := range keys {
		reqs = append(reqs, bucket.Request{Key: k, Limit: r.quota, Cost: 1, ID: id, Durability: bucket.Sync, OnLost: bucket.Deny})
	}
	return reqs
}

// attempt calls a random node, and cancels after wait.
func (r *retryLoad) attempt(rng *rand.Rand, reqs []bucket.Request, wait time.Duration) (allowed, decided bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(wait, cancel).Stop()
	ds, err := r.nodes[rng.IntN(len(r.nodes))].CheckAll(ctx, reqs)
	if err != nil {
		return false, false
	}
	allowed, decided = true, true
	for _, d := range ds {
		allowed, decided = allowed && d.Allowed, decided && !d.Degraded
	}
	return allowed, allowed || decided
}

// client retries each check until it is decided, or gives up.
func (r *retryLoad) client(number, times int, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, uint64(number)))
	for i := range times {
		keys := slices.Clone(r.keys)
		rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		reqs := r.request(keys[:2+rng.IntN(2)], fmt.Sprint(number, "-", i))
		allowed := false
		for range rng.IntN(3) {
			yes, _ := r.attempt(rng, reqs, time.Duration(rng.Int64N(int64(3*time.Millisecond))))
			allowed = allowed || yes
		}
		if rng.IntN(4) == 0 { // hedge across two nodes
			var both sync.WaitGroup
			var yes [2]bool
			for k := range yes {
				of := rand.New(rand.NewPCG(rng.Uint64(), 0))
				both.Go(func() { yes[k], _ = r.attempt(of, reqs, 5*time.Millisecond) })
			}
			both.Wait()
			allowed = allowed || yes[0] || yes[1]
		}
		for keepsRetrying := rng.IntN(8) > 0; keepsRetrying && !allowed; time.Sleep(time.Millisecond) {
			yes, decided := r.attempt(rng, reqs, time.Minute)
			allowed = allowed || yes
			if decided {
				break
			}
		}
		r.mu.Lock()
		if allowed {
			for i := range reqs {
				r.allowed[reqs[i].Key]++
			}
		} else {
			r.denied++
		}
		r.mu.Unlock()
		time.Sleep(time.Duration(rng.Int64N(int64(20 * time.Millisecond))))
	}
}

// runRetryLoad describes any difference between admitted and charged tokens, or returns "".
func runRetryLoad(t *testing.T, seed uint64, change func(c *clustertest.Cluster, rng *rand.Rand)) (wrong string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(seed, 99))
		c := clustertest.Start(t, "a", "b", "c", "d")
		c.Net.SetLatency(time.Duration(100+rng.IntN(900)) * time.Microsecond)
		r := &retryLoad{t: t, c: c, allowed: map[string]int{}, quota: bucket.Limit{Burst: 40 + rng.Int64N(60)}}
		for _, name := range []string{"a", "b", "c"} {
			r.nodes = append(r.nodes, c.Node(name))
		}
		for i := range 8 {
			r.keys = append(r.keys, fmt.Sprint("account ", seed, "/", i))
		}
		var clients sync.WaitGroup
		for number := range 8 {
			clients.Go(func() { r.client(number, 60, seed) })
		}
		change(c, rng)
		clients.Wait()
		time.Sleep(2 * store.HoldFor) // long enough for the reviews of confirmed refunds
		for _, key := range r.keys {
			d, err := c.Node("a").Check(context.Background(), bucket.Request{Key: key, Limit: r.quota, OnLost: bucket.Deny})
			if err != nil || d.Degraded {
				t.Fatalf("%+v, %v", d, err)
			}
			if charged := int(r.quota.Burst - d.Remaining); charged != r.allowed[key] {
				wrong += fmt.Sprintf("%d were admitted for %s of %d, and %d are charged; ", r.allowed[key], key, r.quota.Burst, charged)
			}
		}
		t.Logf("seed %d: %v allowed, %d denied or unanswered, %d unrefunded", seed, r.allowed, r.denied, c.Node("a").Stats().Unrefunded)
	})
	return wrong
}

// Exactly the admitted checks are charged, even while nodes restart or freeze.
func TestCheckAllWithCancelingClients(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, change := range map[string]func(c *clustertest.Cluster, rng *rand.Rand){
		"calm": func(*clustertest.Cluster, *rand.Rand) {},
		"moves": func(c *clustertest.Cluster, rng *rand.Rand) {
			for range 2 {
				time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
				c.Leave("d")
				c.Add("d")
			}
		},
		"silence": func(c *clustertest.Cluster, rng *rand.Rand) {
			for range 3 {
				time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
				c.Freeze("d")
				time.Sleep(time.Duration(rng.IntN(900)) * time.Millisecond)
				c.Thaw("d")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			seeds := uint64(2)
			if raceEnabled {
				seeds = 1
			}
			for seed := range seeds {
				if wrong := runRetryLoad(t, seed, change); wrong != "" {
					t.Errorf("seed %d: %s", seed, wrong)
				}
			}
		})
	}
}

func TestUndecidedCheckAllIsRefundedAtSingleHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		quota := limit(t, "quota 50")
		var reqs []bucket.Request
		for _, prefix := range []string{"first", "second"} {
			reqs = append(reqs, bucket.Request{Key: c.KeyAt("b", prefix), Limit: quota, Cost: 10, OnLost: bucket.Deny})
		}
		if ds, err := c.Node("a").CheckAll(t.Context(), reqs); err != nil || !ds.Allowed() {
			t.Fatalf("with a healthy holder: %+v, %v", ds, err)
		}
		c.Net.SetLatency(260 * time.Millisecond) // the response is just too late
		if ds, err := c.Node("a").CheckAll(shortDeadline(t), reqs); err != nil || ds.Allowed() {
			t.Fatalf("with a slow holder: %+v, %v", ds, err)
		}
		c.Net.SetLatency(0)
		time.Sleep(time.Second)
		for _, r := range reqs {
			if d, err := c.Node("b").Peek(t.Context(), r.Key, quota); err != nil || d.Remaining != 40 {
				t.Errorf("%s: %+v, %v; want 40 left", r.Key, d, err)
			}
		}
	})
}

// A canceled check costs nothing, and a retry with the same ID is charged once.
func TestCheckAllCanceledAtSingleHolder(t *testing.T) {
	for id, want := range map[string]int64{"": 50, "again": 40} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, "a", "b", "c")
			quota := limit(t, "quota 50")
			var reqs []bucket.Request
			for _, prefix := range []string{"first", "second"} {
				reqs = append(reqs, bucket.Request{Key: c.KeyAt("b", prefix), Limit: quota, Cost: 10, ID: id, OnLost: bucket.Deny})
			}
			c.Net.SetLatency(20 * time.Millisecond)
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(30*time.Millisecond, cancel).Stop()
			if ds, err := c.Node("a").CheckAll(ctx, reqs); !errors.Is(err, context.Canceled) {
				t.Fatalf("a caller that gives up: %+v, %v", ds, err)
			}
			if id != "" {
				if ds, err := c.Node("c").CheckAll(t.Context(), reqs); err != nil || !ds.Allowed() {
					t.Fatalf("at another node: %+v, %v", ds, err)
				}
			}
			time.Sleep(time.Second)
			for _, r := range reqs {
				if d, err := c.Node("b").Peek(t.Context(), r.Key, quota); err != nil || d.Remaining != want {
					t.Errorf("ID %q, %s: %+v, %v; want %d left", id, r.Key, d, err, want)
				}
			}
		})
	}
}
