package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// hot models one hot key with callers at several nodes. The test charges each admission to an ideal bucket too. It does so when
// the answer arrives, so the ideal bucket holds the burst plus the refill during that delay.
type hot struct {
	t     *testing.T
	nodes map[string]*cluster.Node
	key   string
	limit bucket.Limit

	mu      sync.Mutex // guards the fields below
	level   float64    // of the ideal bucket
	at      time.Time  // of level
	over    float64    // the largest number of tokens by which the admissions exceeded the ideal bucket
	asked   int
	allowed map[string]int // by node
	source  map[bucket.Source]int
	last    bucket.Decision
}

// wayBack is the longest time that an answer takes to arrive.
const wayBack = time.Millisecond

func newHot(t *testing.T, c *clustertest.Cluster, key, l string) *hot {
	t.Helper()
	h := &hot{
		t: t, nodes: map[string]*cluster.Node{}, key: key, limit: limit(t, l), at: time.Now(), allowed: map[string]int{},
		source: map[bucket.Source]int{},
	}
	for _, name := range c.Names() {
		h.nodes[name] = c.Node(name)
	}
	h.level = h.most()
	return h
}

// rate returns the refill in tokens a second.
func (h *hot) rate() float64 { return float64(h.limit.Tokens) / h.limit.Per.Seconds() }

// most returns how many tokens the ideal bucket holds.
func (h *hot) most() float64 { return float64(h.limit.Burst) + h.rate()*wayBack.Seconds() }

// ask asks the named node for one token.
func (h *hot) ask(name string) {
	d, err := h.nodes[name].Check(context.Background(), bucket.Request{Key: h.key, Limit: h.limit, Cost: 1, OnLost: bucket.Deny})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		h.t.Errorf("%s: %v", name, err)
	}
	h.asked++
	h.last = d
	h.source[d.Source]++
	if !d.Allowed {
		return
	}
	h.allowed[name]++
	now := time.Now()
	h.level = min(h.most(), h.level+h.rate()*now.Sub(h.at).Seconds()) - 1
	h.at, h.over = now, max(h.over, -h.level)
}

// load runs a caller at each of the named nodes for the time d. Each caller asks at the given rate a second, or a little slower.
func (h *hot) load(d time.Duration, rate int, names ...string) {
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			for began := time.Now(); time.Since(began) < d; {
				h.ask(name)
				time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(rate)))
			}
		})
	}
	all.Wait()
}

func (h *hot) sum() (allowed int) {
	for _, n := range h.allowed {
		allowed += n
	}
	return allowed
}

// leased returns the fraction of answers that came from leases.
func (h *hot) leased() float64 { return float64(h.source[bucket.FromLease]) / float64(h.asked) }

// A hot key is allowed at nodes that do not hold it, and its holder is asked twice in 100 ms at most. Unused tokens come back.
func TestLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		c.Net.SetLatency(200 * time.Microsecond)
		h := newHot(t, c, c.KeyAt("b", "hot"), "10000/s burst 5000")
		h.load(500*time.Millisecond, 2000, "a", "c") // until the leases have reached their size
		before := c.Node("a").Lendings() + c.Node("c").Lendings()
		h.source, h.asked = map[bucket.Source]int{}, 0
		h.load(2*time.Second, 2000, "a", "c")
		n := h.source[bucket.FromLease]
		if h.leased() < 0.99 {
			t.Errorf("%d of %d from leases, want 99%%: %v", n, h.asked, h.source)
		}
		if h.over > 0 || h.sum() < h.asked-1 {
			t.Errorf("%v tokens beyond the limit, %d of %d allowed", h.over, h.sum(), h.asked)
		}
		if n := c.Node("a").Lendings() + c.Node("c").Lendings() - before; n > 2*2*20 {
			t.Errorf("the holder was asked %d times in 2 s, want at most 2 in 100 ms from each of two nodes", n)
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

// If a key has more checks than its limit allows, the nodes admit the whole limit and no more. If two nodes have the same number
// of checks, neither gets more than 60 % of the limit.
func TestLeaseShared(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, l := range []string{"600/s burst 1000", "600/s burst 200", "300/s burst 3000", "600/s burst 50"} {
		t.Run(l, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d")
				c.Net.SetLatency(200 * time.Microsecond)
				h := newHot(t, c, c.KeyAt("b", "hot"), l)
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

// Even while nodes join, leave and die, leases never admit more than the limit. They move with the bucket, and a lease that is
// not given back counts as spent.
func TestLeaseMoves(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	faults := map[string]struct {
		do   func(c *clustertest.Cluster)
		lost bool // the last admissions may be lost
	}{
		"join":           {do: func(c *clustertest.Cluster) { c.Add("e", "f", "g") }},
		"holder leaves":  {do: func(c *clustertest.Cluster) { c.Leave("b") }},
		"asker leaves":   {do: func(c *clustertest.Cluster) { c.Leave("c") }},
		"asker is lost":  {do: func(c *clustertest.Cluster) { c.Kill("c") }},
		"holder is lost": {do: func(c *clustertest.Cluster) { c.Kill("b") }, lost: true},
	}
	for name, f := range faults {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d")
				c.Net.SetLatency(200 * time.Microsecond)
				h := newHot(t, c, c.KeyAt("b", "hot"), "600/s burst 600")
				h.load(time.Second, 500, "a", "c", "d")
				if h.leased() < 0.4 { // not all, because there are more checks than tokens
					t.Errorf("%v of the answers from leases", h.leased())
				}
				done := make(chan struct{})
				go func() {
					defer close(done)
					f.do(c)
				}()
				h.load(2*time.Second, 500, "a", "d")
				<-done
				most := 0.0
				if f.lost { // the next holder does not know the admissions of the last 20 ms and of the messages on their way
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

// Holders lend no tokens if the limit is too small or too slow, has a queue or a window, or is never refilled, or if requests have the
// durability sync.
func TestLeaseRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		for _, l := range []string{"10000/s burst 99", "1000/m", "500/h", "10000/s burst 1000 queue 5", "quota 100000", "window 100000 per 1m", "10000/s burst 1000"} {
			r := bucket.Request{Key: c.KeyAt("b", l), Limit: limit(t, l), Cost: 1}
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
		if n := c.Node("a").Lendings() - 200; n != 0 { // each sync check has a hold, which Lendings counts
			t.Errorf("asked %d times for a lease", n)
		}
	})
}

// A lease does not allow a request with another limit or with an id, so the holder decides on it. Tokens that were lent under the
// old limit are given back when nobody uses them.
func TestLeaseOtherLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		c.Net.SetLatency(200 * time.Microsecond)
		h := newHot(t, c, c.KeyAt("b", "hot"), "10000/s burst 5000")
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
		want := []bucket.Source{bucket.FromLease, bucket.FromHolder, bucket.FromHolder, bucket.FromHolder, bucket.FromHolder, bucket.FromLease}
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

// In a check of several limits, a lease can allow the hot key. It gets its tokens back if another limit denies. In the end no
// token is lost.
func TestLeaseInCheckAll(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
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
