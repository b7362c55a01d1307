package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/peer"
)

const (
	abusedLimit    = 50 // both rate per second and burst
	abuseFactor    = 100
	abusersPerNode = 5
)

// Two embedded nodes get 100 times a key's limit, yet each forwards to the holder at no more than
// the limit's rate. With -soak, the test also bounds the added latency of the holder's other keys.
// Run it on an idle machine:
//
//	TEST_TIER=all go test ./e2e -run TestAbuse -v -soak
func TestAbuse(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	turns, each := 3, 600*time.Millisecond
	if *soak {
		turns, each = 120, 1500*time.Millisecond
	}
	var fleet *harness.Fleet
	onDedicatedCPU(t, func() { fleet = harness.Start(t, 1, harness.Options{}) })
	holder := fleet.Node("a")
	a := abuser{t: t, nodes: []*cluster.Node{startEmbeddedNode(t, fleet, "b"), startEmbeddedNode(t, fleet, "c")}}
	a.request.Limit, a.request.Cost = bucket.Limit{Tokens: abusedLimit, Per: time.Second, Burst: abusedLimit}, 1
	a.request.Key = a.heldBy("hot", "a")
	v := bystander{client: clientOf(t, holder)}
	for i := range 16 {
		v.keys = append(v.keys, a.heldBy(fmt.Sprintf("visitor/%d", i), "a"))
	}
	var quiet, loud, probes []float64
	for turn := range turns {
		quiet = append(quiet, v.p99(t, each, func() { time.Sleep(each) }))
		a.run(each / 4) // drains the burst and warms up
		changes := fleet.Changes()
		loud = append(loud, v.p99(t, each, func() { a.run(each) }))
		t.Logf("turn %d: %d checks of the abused key in %v, %d of them allowed, %d decided by its holder; p99 of others %.0f µs, and %.0f µs meanwhile",
			turn, a.sent.Load(), a.took.Round(time.Millisecond), a.allowed.Load(), a.decided.Load(), quiet[turn], loud[turn])
		if fleet.Changes() != changes {
			t.Log("the members changed, so this turn is not verified")
			continue
		}
		if most := abusedLimit * (a.took.Seconds() + 1); float64(a.allowed.Load()) > most {
			t.Errorf("%d checks allowed in %v, want at most %.0f", a.allowed.Load(), a.took, most)
		}
		probes = append(probes, float64(a.decided.Load())/(float64(len(a.nodes))*(abusedLimit*a.took.Seconds()+1)))
	}
	if len(probes) == 0 {
		t.Fatal("the members changed during every turn")
	}
	requests := median(probes)
	t.Logf("the holder was called %.2f times as often as two nodes may call it, median of %d turns", requests, len(probes))
	most := float64(abusersPerNode) // on a busy machine, all callers may forward before the first response
	if *soak {
		most = 1.1
	}
	if requests > most {
		t.Errorf("the holder was called %.2f times as often as the limit allows checks, for each node, want at most %.1f", requests, most)
	}
	by := median(loud) / median(quiet)
	t.Logf("p99 of others at the holder, median of %d turns: %.0f µs; with the abuse %.0f µs, %.2f times that",
		turns, median(quiet), median(loud), by)
	if *soak && by > 1.1 {
		if isMachineBusy() {
			t.Log("not verified: other processes use the machine's CPUs")
			return
		}
		t.Errorf("others wait %.2f times as long for a holder of which one key is abused, want at most 1.1", by)
	}
}

func startEmbeddedNode(t *testing.T, fleet *harness.Fleet, name string) *cluster.Node {
	t.Helper()
	tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	n, err := cluster.New(cluster.Config{
		Name: name, Transport: tr, Gossip: "127.0.0.1:0", Seeds: fleet.Seeds(), Label: fleet.Label(),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := n.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		stop()
		<-ended
	})
	select {
	case <-n.Ready():
	case <-time.After(harness.Hang):
		t.Fatalf("%s is not ready after %v", name, harness.Hang)
	}
	return n
}

func clientOf(t *testing.T, n *harness.Node) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Targets: []string{n.Addr.GRPC}, Timeout: harness.Hang, NoLeases: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// An abuser sends one check to some nodes, far more often than its limit allows.
type abuser struct {
	t       *testing.T
	nodes   []*cluster.Node
	request bucket.Request

	took                   time.Duration // of the last run, like the counters
	sent, allowed, decided atomic.Int64  // decided excludes cached denials
}

// heldBy returns a key with the prefix that the ring assigns to the named node.
func (a *abuser) heldBy(prefix string, name ring.Member) string {
	a.t.Helper()
	for i := range 10_000 {
		key := fmt.Sprintf("%s/%d", prefix, i)
		if p, err := a.nodes[0].Locate(key); err != nil {
			a.t.Fatal(err)
		} else if p.Target == name {
			return key
		}
	}
	a.t.Fatalf("%s holds none of 10,000 keys", name)
	return ""
}

func (a *abuser) run(long time.Duration) {
	every := time.Second * time.Duration(abusersPerNode*len(a.nodes)) / (abusedLimit * abuseFactor)
	a.sent.Store(0)
	a.allowed.Store(0)
	a.decided.Store(0)
	began := time.Now()
	var all sync.WaitGroup
	for _, n := range a.nodes {
		for range abusersPerNode {
			all.Go(func() { paced(a.t.Context(), every, long, func(ctx context.Context) { a.check(ctx, n) }) })
		}
	}
	all.Wait()
	a.took = time.Since(began)
}

func (a *abuser) check(ctx context.Context, n *cluster.Node) {
	d, err := n.Check(ctx, a.request)
	if err != nil || d.Degraded {
		a.t.Errorf("check %q: %+v, %v", a.request.Key, d, err)
	}
	a.sent.Add(1)
	if d.Allowed {
		a.allowed.Add(1)
	}
	if d.Source == bucket.FromHolder {
		a.decided.Add(1)
	}
}

// A bystander checks other keys at the abused key's holder.
type bystander struct {
	client *client.Client
	keys   []string
}

// p99 returns the p99 latency in microseconds while f runs, which takes about long.
func (v *bystander) p99(t *testing.T, long time.Duration, f func()) float64 {
	t.Helper()
	const callers = 4
	waits := make([][]time.Duration, callers)
	var all sync.WaitGroup
	for i := range callers {
		at := 0
		all.Go(func() {
			paced(t.Context(), 4*time.Millisecond, long, func(ctx context.Context) {
				at++
				began := time.Now()
				d, err := v.client.Check(ctx, bucket.Request{
					Key: v.keys[(i+4*at)%len(v.keys)], Limit: bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}, Cost: 1,
				})
				if err != nil || !d.Allowed || d.Source != bucket.FromHolder {
					t.Errorf("check of a bystander: %+v, %v", d, err)
				}
				waits[i] = append(waits[i], time.Since(began))
			})
		})
	}
	f()
	all.Wait()
	sorted := slices.Sorted(slices.Values(slices.Concat(waits...)))
	return float64(sorted[len(sorted)*99/100]) / float64(time.Microsecond)
}

// paced calls f with Poisson arrivals, because fixed intervals would synchronize with the refill.
// Overdue calls follow immediately.
func paced(ctx context.Context, every, long time.Duration, f func(context.Context)) {
	began := time.Now()
	for due := time.Duration(0); due < long && ctx.Err() == nil; due += time.Duration(rand.ExpFloat64() * float64(every)) {
		if early := due - time.Since(began); early > 0 {
			time.Sleep(early)
		}
		if time.Since(began) > long {
			return
		}
		f(ctx)
	}
}
