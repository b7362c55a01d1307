package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func checkEach(ctx context.Context, n *cluster.Node, reqs []bucket.Request) []*cluster.SingleCheck {
	checks := make([]*cluster.SingleCheck, len(reqs))
	for i := range reqs {
		checks[i] = &cluster.SingleCheck{Request: reqs[i]}
	}
	n.CheckEach(ctx, checks)
	return checks
}

// anyRequest returns a random request. Some are invalid.
func anyRequest(rng *rand.Rand) bucket.Request {
	r := bucket.Request{
		Key: fmt.Sprint("user ", rng.IntN(12)), Cost: rng.Int64N(4),
		Limit: []bucket.Limit{
			{Tokens: 10, Per: time.Second, Burst: 20},
			{Burst: 50},
			{Tokens: 1, Per: 100 * time.Millisecond, Burst: 5, Queue: 3},
			{Burst: 30, Window: bucket.Fixed, Per: time.Minute},
			{Window: bucket.DenyAll},
			{Tokens: -1},
		}[max(rng.IntN(14)-8, 0)],
		Durability: []bucket.Durability{bucket.Async, bucket.Sync, bucket.Ephemeral}[rng.IntN(3)],
	}
	switch rng.IntN(8) {
	case 0:
		r.ID = fmt.Sprint(rng.IntN(10))
	case 1:
		r.ID = fmt.Sprint("r", rng.IntN(10))
		if r.Limit.Queue == 0 {
			r.Reserve = time.Minute
		}
	case 2:
		r.Cost = []int64{-1, 0, 1000}[rng.IntN(3)]
	}
	return r
}

func TestCheckEachMatchesSequentialChecks(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 2))
		one, other := clustertest.Start(t, "a", "b", "c"), clustertest.Start(t, "a", "b", "c")
		paused := 0
		for round := range 300 {
			reqs := make([]bucket.Request, rng.IntN(20))
			for i := range reqs {
				reqs[i] = anyRequest(rng)
				reqs[i].Key += fmt.Sprint("/", paused)
			}
			at, began, diffs := one.Names()[rng.IntN(3)], time.Now(), ""
			for i, got := range checkEach(t.Context(), one.Node(at), reqs) {
				want, err := other.Node(at).Check(t.Context(), reqs[i])
				if diff := cmp.Diff(want, got.Decision, cmpopts.IgnoreUnexported(bucket.Decision{})); diff != "" ||
					fmt.Sprint(err) != fmt.Sprint(got.Err) {
					diffs += fmt.Sprintf("%d of %d: %+v: errors %v and %v (-Check +CheckEach):\n%s",
						i, len(reqs), reqs[i], err, got.Err, diff)
				}
			}
			// A denial that a pending refund may reverse is retried after a random backoff, so the
			// two clusters' refills diverge. Later rounds use new keys.
			if time.Since(began) > 0 {
				paused++
			} else if diffs != "" {
				t.Fatalf("round %d at %s: %s", round, at, diffs)
			}
			if paused > 15 {
				t.Fatalf("%d of %d rounds had a pause and were not compared", paused, round+1)
			}
			time.Sleep(time.Duration(rng.Int64N(int64(300 * time.Millisecond))))
		}
	})
}

func TestCheckEachIsExactDuringHandoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c", "d")
		c.Net.SetLatency(200 * time.Microsecond)
		quota := bucket.Limit{Burst: 3000}
		keys := []string{c.KeyAt("a", "quota"), c.KeyAt("d", "quota"), c.KeyAt("d", "other")}
		var (
			mu      sync.Mutex
			allowed = map[string]int64{}
			clients sync.WaitGroup
		)
		for i, name := range []string{"a", "b", "c", "a", "b", "c"} {
			n, rng := c.Node(name), rand.New(rand.NewPCG(3, uint64(i)))
			clients.Go(func() {
				for range 150 {
					reqs := make([]bucket.Request, 16)
					for k := range reqs {
						reqs[k] = bucket.Request{Key: keys[rng.IntN(len(keys))], Limit: quota, Cost: 1, OnLost: bucket.Deny}
					}
					results := checkEach(t.Context(), n, reqs)
					mu.Lock()
					for _, a := range results {
						if a.Err != nil || a.Decision.Degraded {
							t.Errorf("%+v", a)
						}
						if a.Decision.Allowed {
							allowed[a.Request.Key]++
						}
					}
					mu.Unlock()
					time.Sleep(time.Duration(rng.Int64N(int64(5 * time.Millisecond))))
				}
			})
		}
		time.Sleep(50 * time.Millisecond)
		c.Leave("d")
		c.Add("d")
		clients.Wait()
		for _, key := range keys {
			if allowed[key] != quota.Burst {
				t.Errorf("%s: %d requests were admitted, want %d", key, allowed[key], quota.Burst)
			}
		}
	})
}

// OnLost or the heir decides the dead holder's keys as fast as in Check. Others are unaffected.
func TestCheckEachHolderDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		var reqs []bucket.Request
		for i := range 12 {
			key := c.KeyAt([]string{"a", "b", "c"}[i%3], fmt.Sprint("user ", i))
			reqs = append(reqs, bucket.Request{Key: key, Limit: bucket.Limit{Burst: 5}, Cost: 1, OnLost: bucket.Deny})
		}
		time.Sleep(time.Second) // failover is slower right after a join
		c.Net.SetLatency(2 * time.Millisecond)
		began, ended := time.Now(), make(chan []*cluster.SingleCheck)
		go func() { ended <- checkEach(t.Context(), c.Node("a"), reqs) }()
		time.Sleep(time.Millisecond)
		c.Kill("b")
		for i, a := range <-ended {
			switch isLost := i%3 == 1; {
			case a.Err != nil:
				t.Errorf("%+v", a)
			case !isLost && (!a.Decision.Allowed || a.Decision.Degraded || a.Decision.Remaining != 4):
				t.Errorf("%+v, want it allowed by its holder", a)
			case isLost && a.Decision.Node == "b":
				t.Errorf("%+v, want a response without the dead node", a)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("that took %v", took)
		}
	})
}

func TestCheckEachDoesNotResendLateRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		r := bucket.Request{Key: c.KeyAt("b", "user"), Limit: bucket.Limit{Burst: 5}, Cost: 1, OnLost: bucket.Deny}
		c.Net.SetLatency(400 * time.Millisecond)
		if got := checkEach(t.Context(), c.Node("a"), []bucket.Request{r})[0]; got.Err != nil ||
			!got.Decision.Allowed || got.Decision.Degraded {
			t.Errorf("%+v, want it allowed by the holder", got)
		}
		c.Net.SetLatency(time.Millisecond)
		time.Sleep(5 * time.Second)
		if d, err := c.Node("a").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != 4 {
			t.Errorf("%+v, %v; want the request charged once", d, err)
		}
	})
}

// Local requests are decided, and the others immediately get ctx's error.
func TestCheckEachCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		rate := limit(t, "5/h")
		reqs := []bucket.Request{{Key: c.KeyAt("b", "there"), Limit: rate, Cost: 1}, {Key: c.KeyAt("a", "here"), Limit: rate, Cost: 1}}
		c.Net.SetLatency(10 * time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		began := time.Now()
		results := checkEach(ctx, c.Node("a"), reqs)
		if took := time.Since(began); took != time.Millisecond {
			t.Errorf("CheckEach returns after %v, want 1ms", took)
		}
		if err := results[0].Err; !errors.Is(err, context.Canceled) {
			t.Errorf("the error for a key of another node is %v, want that of ctx", err)
		}
		if a := results[1]; a.Err != nil || !a.Decision.Allowed {
			t.Errorf("%+v, want it allowed", a)
		}
	})
}
