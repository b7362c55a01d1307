package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A hotKey drives one key from several nodes, and charges admissions to an ideal bucket. That
// happens when responses arrive, so its capacity includes the refill during their delay.
type hotKey struct {
	t     *testing.T
	nodes map[string]*cluster.Node
	key   string
	limit bucket.Limit

	mu       sync.Mutex // guards the fields below
	level    float64    // of the ideal bucket
	at       time.Time  // of level
	over     float64    // largest excess over the ideal bucket
	requests int
	allowed  map[string]int // by node
	source   map[bucket.Source]int
	last     bucket.Decision
}

const maxResponseDelay = time.Millisecond

func newHotKey(t *testing.T, c *clustertest.Cluster, key, l string) *hotKey {
	t.Helper()
	h := &hotKey{
		t: t, nodes: map[string]*cluster.Node{}, key: key, limit: limit(t, l), at: time.Now(), allowed: map[string]int{},
		source: map[bucket.Source]int{},
	}
	for _, name := range c.Names() {
		h.nodes[name] = c.Node(name)
	}
	h.level = h.capacity()
	return h
}

// rate is in tokens per second.
func (h *hotKey) rate() float64 { return float64(h.limit.Tokens) / h.limit.Per.Seconds() }

func (h *hotKey) capacity() float64 {
	return float64(h.limit.Burst) + h.rate()*maxResponseDelay.Seconds()
}

func (h *hotKey) check(name string) {
	d, err := h.nodes[name].Check(context.Background(), bucket.Request{Key: h.key, Limit: h.limit, Cost: 1, OnLost: bucket.Deny})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.t.Errorf("%s: %v", name, err)
	}
	h.requests++
	h.last = d
	h.source[d.Source]++
	if !d.Allowed {
		return
	}
	h.allowed[name]++
	now := time.Now()
	h.level = min(h.capacity(), h.level+h.rate()*now.Sub(h.at).Seconds()) - 1
	h.at, h.over = now, max(h.over, -h.level)
}

// load runs one caller per node, at up to rate checks per second.
func (h *hotKey) load(d time.Duration, rate int, names ...string) {
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			for began := time.Now(); time.Since(began) < d; {
				h.check(name)
				time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(rate)))
			}
		})
	}
	all.Wait()
}

func (h *hotKey) sum() (allowed int) {
	for _, n := range h.allowed {
		allowed += n
	}
	return allowed
}

func (h *hotKey) leasedFraction() float64 {
	return float64(h.source[bucket.FromLease]) / float64(h.requests)
}

// Borrowers admit a hot key locally, renew at most twice per 100 ms, and return unused tokens.
func TestLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(200 * time.Microsecond)
		h := newHotKey(t, c, c.KeyAt("b", "hot"), "10000/s burst 5000")
		h.load(500*time.Millisecond, 2000, "a", "c") // until the leases have reached their size
		before := c.Node("a").LeaseRequests() + c.Node("c").LeaseRequests()
		h.source, h.requests = map[bucket.Source]int{}, 0
		h.load(2*time.Second, 2000, "a", "c")
		n := h.source[bucket.FromLease]
		if h.leasedFraction() < 0.99 {
			t.Errorf("%d of %d from leases, want 99%%: %v", n, h.requests, h.source)
		}
		if h.over > 0 || h.sum() < h.requests-1 {
			t.Errorf("%v tokens beyond the limit, %d of %d allowed", h.over, h.sum(), h.requests)
		}
		if n := c.Node("a").LeaseRequests() + c.Node("c").LeaseRequests() - before; n > 2*2*20 {
			t.Errorf("the holder was called %d times in 2 s, want at most 2 in 100 ms from each of two nodes", n)
		}
		if leased := c.Node("a").Status().Leased; leased < 3000 {
			t.Errorf("status: %d leased, want some 4,000", leased)
		}
		h.mu.Lock()
		if d := h.last; !d.Allowed || d.Node != "b" || d.Remaining < 1000 || d.Remaining > 5000 || d.ResetAfter <= 0 || d.RetryAfter != 0 {
			t.Errorf("%+v", d)
		}
		h.mu.Unlock()
		time.Sleep(1500 * time.Millisecond)
		d, err := c.Node("b").Check(context.Background(), bucket.Request{Key: h.key, Limit: h.limit})
		if err != nil || d.Remaining != 5000 {
			t.Errorf("1.5 s after: %+v, %v, want all 5,000 tokens back", d, err)
		}
	})
}

func TestLeasesSplitLimitFairly(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, l := range []string{"600/s burst 1000", "600/s burst 200", "300/s burst 3000", "600/s burst 50"} {
		t.Run(l, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d")
				c.Net.SetLatency(200 * time.Microsecond)
				h := newHotKey(t, c, c.KeyAt("b", "hot"), l)
				const secs = 3
				h.load(secs*time.Second, 1500, "a", "c")
				most := h.limit.Burst + h.limit.Tokens*secs
				all, a := h.sum(), h.allowed["a"]
				t.Logf("allowed %d of %d, %d by a, %v", all, most, a, h.source)
				if h.over > 0 || float64(all) < 0.97*float64(most) {
					t.Errorf("%v tokens beyond the limit; %d allowed, want %d less 3%%", h.over, all, most)
				}
				if share := float64(a) / float64(all); share < 0.4 || share > 0.6 {
					t.Errorf("a got %v of all, want 0.4 to 0.6", share)
				}
			})
		})
	}
}

// Leases move with their bucket, and unreturned ones count as spent, so the limit is not exceeded.
func TestLeaseMoves(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	faults := map[string]struct {
		do   func(c *clustertest.Cluster)
		lost bool // the last admissions may be lost
	}{
		"join":             {do: func(c *clustertest.Cluster) { c.Add("e", "f", "g") }},
		"holder leaves":    {do: func(c *clustertest.Cluster) { c.Leave("b") }},
		"borrower leaves":  {do: func(c *clustertest.Cluster) { c.Leave("c") }},
		"borrower is lost": {do: func(c *clustertest.Cluster) { c.Kill("c") }},
		"holder is lost":   {do: func(c *clustertest.Cluster) { c.Kill("b") }, lost: true},
	}
	for name, f := range faults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d")
				c.Net.SetLatency(200 * time.Microsecond)
				h := newHotKey(t, c, c.KeyAt("b", "hot"), "600/s burst 600")
				h.load(time.Second, 500, "a", "c", "d")
				if h.leasedFraction() < 0.4 { // not all, because there are more checks than tokens
					t.Errorf("%v of the responses from leases", h.leasedFraction())
				}
				done := make(chan struct{})
				go func() {
					defer close(done)
					f.do(c)
				}()
				h.load(2*time.Second, 500, "a", "d")
				<-done
				most := 0.0
				if f.lost { // failover loses the last 20 ms and in-flight messages
					most = 600 * 0.025 * 3
				}
				t.Logf("%v, %v beyond the limit", h.source, h.over)
				if h.over > most {
					t.Errorf("%v tokens beyond the limit, want at most %v", h.over, most)
				}
			})
		})
	}
}

func TestIneligibleLimitsAreNotLeased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		for _, l := range []string{
			"10000/s burst 99", "1000/m", "500/h", "10000/s burst 1000 queue 5", "quota 100000",
			"window 100000 per 1m", "10000/s burst 1000",
		} {
			r := bucket.Request{Key: c.KeyAt("b", l), Limit: limit(t, l), Cost: 1, Durability: bucket.Async}
			if l == "10000/s burst 1000" {
				r.Durability = bucket.Sync
			}
			for range 200 {
				d, err := c.Node("a").Check(context.Background(), r)
				if err != nil || d.Source == bucket.FromLease {
					t.Fatalf("%s: %+v, %v", l, d, err)
				}
			}
		}
		if n := c.Node("a").LeaseRequests() - 200; n != 0 { // the counter includes sync checks
			t.Errorf("called %d times for a lease", n)
		}
	})
}

// Requests with another limit or an ID bypass the lease, whose unused tokens are returned.
func TestLeaseOtherLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		c.Net.SetLatency(200 * time.Microsecond)
		h := newHotKey(t, c, c.KeyAt("b", "hot"), "10000/s burst 5000")
		h.load(500*time.Millisecond, 2000, "a")
		var sources []bucket.Source
		for _, r := range []bucket.Request{
			{Key: h.key, Limit: h.limit, Cost: 1},
			{Key: h.key, Limit: h.limit, Cost: 1, ID: "x"},
			{Key: h.key, Limit: h.limit, Cost: 0},
			{Key: h.key, Limit: h.limit, Cost: 1, Durability: bucket.Sync},
			{Key: h.key, Limit: limit(t, "10000/s burst 6000"), Cost: 1},
			{Key: h.key, Limit: h.limit, Cost: 1},
		} {
			d, err := c.Node("a").Check(context.Background(), r)
			if err != nil || !d.Allowed {
				t.Fatalf("%+v: %+v, %v", r, d, err)
			}
			sources = append(sources, d.Source)
			time.Sleep(time.Millisecond)
		}
		want := []bucket.Source{
			bucket.FromLease, bucket.FromHolder, bucket.FromHolder, bucket.FromHolder, bucket.FromHolder, bucket.FromLease,
		}
		if !slices.Equal(sources, want) {
			t.Errorf("sources %v, want %v", sources, want)
		}
		time.Sleep(time.Second) // so that the lease ends unused
		r := bucket.Request{Key: h.key, Limit: limit(t, "10000/s burst 6000")}
		if d, err := c.Node("b").Check(context.Background(), r); err != nil || d.Remaining != 6000 {
			t.Errorf("a second after: %+v, %v, want all 6,000 tokens", d, err)
		}
	})
}

// A lease gets its tokens back if another limit denies.
func TestLeaseInCheckAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(200 * time.Microsecond)
		k := spendHalf(t, c, c.KeyAt("b", "all"))
		all := bucket.Request{Key: k.key, Limit: k.limit, Cost: 1, OnLost: bucket.Deny}
		var asked, leased, admitted, denied int
		check := func(user string) {
			one := bucket.Request{Key: user, Limit: limit(t, "quota 1"), Cost: 1, OnLost: bucket.Deny}
			ds, err := c.Node("a").CheckAll(context.Background(), []bucket.Request{one, all})
			if err != nil {
				t.Fatal(err)
			}
			asked++
			switch {
			case ds.Allowed():
				admitted++
			case ds.DeniedBy() != 0:
				t.Fatalf("%+v", ds)
			default:
				denied++
			}
			if ds[1].Source == bucket.FromLease {
				leased++
			}
		}
		for i := range 2000 {
			user := fmt.Sprint("user ", i)
			check(user)
			if i%2 == 0 {
				check(user) // its quota is spent
			}
			time.Sleep(time.Millisecond)
		}
		if admitted != 2000 || denied != 1000 || leased < asked*9/10 {
			t.Errorf("%d admitted, %d denied, %d of %d from leases, want 2000, 1000 and nearly all", admitted, denied, leased, asked)
		}
		time.Sleep(2 * time.Second)
		k.spent += int64(admitted)
		if k.lost() != 0 {
			t.Errorf("%d tokens are lost", k.lost())
		}
	})
}
