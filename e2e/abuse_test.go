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
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/harness"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/peer"
)

// abused is the limit of the abused key. The constant abuse is the ratio of requests to that limit, and abusers is the
// number of callers at each node.
const (
	abused  = 50 // tokens a second, and tokens of burst
	abuse   = 100
	abusers = 5
)

// One key gets a hundred times as many requests as its limit allows, from two services with embedded nodes that do not
// hold it. The holder has little more work than for the allowed requests alone, because neither node asks it at more than
// the limit's rate. With -soak the test also measures and judges how much longer callers of the holder's other keys wait in
// the meantime. Run it alone on the machine:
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
	onOwnProcessor(t, func() { fleet = harness.Start(t, 1, harness.Options{}) })
	holder := fleet.Node("a")
	a := abuser{t: t, nodes: []*cluster.Node{embedded(t, fleet, "b"), embedded(t, fleet, "c")}}
	a.ask.Limit, a.ask.Cost = bucket.Limit{Tokens: abused, Per: time.Second, Burst: abused}, 1
	a.ask.Key = a.heldBy("hot", "a")
	v := visitor{client: clientOf(t, holder)}
	for i := range 16 {
		v.keys = append(v.keys, a.heldBy(fmt.Sprintf("visitor/%d", i), "a"))
	}
	var quiet, loud, probes []float64
	for turn := range turns {
		quiet = append(quiet, v.p99(t, each, func() { time.Sleep(each) }))
		a.run(each / 4) // uses up the burst, and does one-time work before the measurement
		changes := fleet.Changes()
		loud = append(loud, v.p99(t, each, func() { a.run(each) }))
		t.Logf("turn %d: %d checks of the abused key in %v, %d of them allowed, %d decided by its holder; p99 of others %.0f µs, and %.0f µs meanwhile",
			turn, a.asked.Load(), a.took.Round(time.Millisecond), a.allowed.Load(), a.decided.Load(), quiet[turn], loud[turn])
		if fleet.Changes() != changes {
			t.Log("the members changed, so this turn is not judged")
			continue
		}
		if most := abused * (a.took.Seconds() + 1); float64(a.allowed.Load()) > most {
			t.Errorf("%d checks allowed in %v, want at most %.0f", a.allowed.Load(), a.took, most)
		}
		probes = append(probes, float64(a.decided.Load())/(float64(len(a.nodes))*(abused*a.took.Seconds()+1)))
	}
	if len(probes) == 0 {
		t.Fatal("the members changed during every turn")
	}
	asked := median(probes)
	t.Logf("the holder was asked %.2f times as often as two nodes may ask it, median of %d turns", asked, len(probes))
	most := float64(abusers) // on a busy machine, all callers of a node may ask for a token before the first one has its answer
	if *soak {
		most = 1.1
	}
	if asked > most {
		t.Errorf("the holder was asked %.2f times as often as the limit allows checks, for each node, want at most %.1f", asked, most)
	}
	by := median(loud) / median(quiet)
	t.Logf("p99 of others at the holder, median of %d turns: %.0f µs; with the abuse %.0f µs, %.2f times that", turns, median(quiet), median(loud), by)
	if *soak && by > 1.1 {
		if isCrowded() {
			t.Log("not judged: other processes use the machine's processors")
			return
		}
		t.Errorf("others wait %.2f times as long for a holder of which one key is abused, want at most 1.1", by)
	}
}

// embedded returns a node of fleet that runs in this process, as in a service that embeds it.
func embedded(t *testing.T, fleet *harness.Fleet, name string) *cluster.Node {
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

// clientOf returns a client of n only.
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
	t     *testing.T
	nodes []*cluster.Node
	ask   bucket.Request

	took                    time.Duration // duration of the last run; the following fields are about that run too
	asked, allowed, decided atomic.Int64  // decided counts answers by the holder itself, without cached denials
}

// heldBy returns a key that starts with prefix and is held by the named node once all partitions have settled.
func (a *abuser) heldBy(prefix string, name ring.Member) string {
	a.t.Helper()
	for i := range 10_000 {
		key := fmt.Sprintf("%s/%d", prefix, i)
		if p, err := a.nodes[0].Where(key); err != nil {
			a.t.Fatal(err)
		} else if p.Target == name {
			return key
		}
	}
	a.t.Fatalf("%s holds none of 10,000 keys", name)
	return ""
}

// run sends checks for the given duration, at the limit's rate multiplied by the constant abuse.
func (a *abuser) run(long time.Duration) {
	every := time.Second * time.Duration(abusers*len(a.nodes)) / (abused * abuse)
	a.asked.Store(0)
	a.allowed.Store(0)
	a.decided.Store(0)
	began := time.Now()
	var all sync.WaitGroup
	for _, n := range a.nodes {
		for range abusers {
			all.Go(func() { paced(a.t.Context(), every, long, func(ctx context.Context) { a.check(ctx, n) }) })
		}
	}
	all.Wait()
	a.took = time.Since(began)
}

// check sends one check to n.
func (a *abuser) check(ctx context.Context, n *cluster.Node) {
	d, err := n.Check(ctx, a.ask)
	if err != nil || d.Degraded {
		a.t.Errorf("check %q: %+v, %v", a.ask.Key, d, err)
	}
	a.asked.Add(1)
	if d.Allowed {
		a.allowed.Add(1)
	}
	if d.Source == bucket.FromHolder {
		a.decided.Add(1)
	}
}

// A visitor asks the holder of an abused key about other keys that it holds.
type visitor struct {
	client *client.Client
	keys   []string
}

// p99 returns the 99th percentile of the visitor's waiting times, in microseconds, while f runs. The argument long is the
// approximate duration of f.
func (v *visitor) p99(t *testing.T, long time.Duration, f func()) float64 {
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
				d, err := v.client.Check(ctx, bucket.Request{Key: v.keys[(i+4*at)%len(v.keys)], Limit: bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}, Cost: 1})
				if err != nil || !d.Allowed || d.Source != bucket.FromHolder {
					t.Errorf("check of a visitor: %+v, %v", d, err)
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

// paced calls f at random times for the given duration, on average once every interval. This simulates many independent
// callers. With equal intervals, a caller would stay in step with the refill of a limit. If a call takes longer than the
// interval, the overdue calls follow at once.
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
