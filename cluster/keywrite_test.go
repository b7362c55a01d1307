package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A lateCluster can hold back one peer request. Node b holds key, and c is its entry node.
type lateCluster struct {
	*clustertest.Cluster
	t   *testing.T
	key string

	mu      sync.Mutex
	op      protocol.Op
	ordinal int    // of the request to hold back, counting down; guarded by mu
	deliver func() // sends that request; guarded by mu
}

type lateTransport struct {
	protocol.Transport
	f *lateCluster
}

func (l lateTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return latePeer{l.Transport.Peer(id, addr), l.f}
}

type latePeer struct {
	protocol.Peer
	f *lateCluster
}

func (l latePeer) Send(req *protocol.Request) {
	l.f.mu.Lock()
	defer l.f.mu.Unlock()
	if req.Op == l.f.op {
		l.f.ordinal--
		if l.f.ordinal == 0 {
			l.f.deliver = func() { l.Peer.Send(req) }
			return
		}
	}
	l.Peer.Send(req)
}

func withLateCluster(t *testing.T, test func(f *lateCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &lateCluster{t: t}
		var wires *clustertest.Wires
		f.Cluster = clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			if wires == nil {
				wires = clustertest.NewWires(n)
			}
			return lateTransport{wires.Transport(host), f}
		}}, "a", "b", "c")
		f.key = f.KeyAt("b", "k")
		test(f)
	})
}

// A lateCall is an operation on the key of a lateCluster, at the given node.
type lateCall func(ctx context.Context, at string) error

// hold starts call at c, and returns once its request with the given ordinal is held back.
func (f *lateCluster) hold(ctx context.Context, op protocol.Op, ordinal int, call lateCall) (deliver func(), result <-chan error) {
	f.mu.Lock()
	f.op, f.ordinal, f.deliver = op, ordinal, nil
	f.mu.Unlock()
	done := make(chan error, 1)
	go func() { done <- call(ctx, "c") }()
	time.Sleep(10 * time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.deliver == nil {
		f.t.Fatalf("the call sent fewer than %d requests", ordinal)
	}
	return f.deliver, done
}

// eachDelay runs test once for each place where an abandoned call can be delayed. test calls abandon
// to make that call, and its result to end the delay.
func eachDelay(t *testing.T, op protocol.Op, test func(f *lateCluster, abandon func(lateCall) (resume func()))) {
	t.Helper()
	for _, ordinal := range []int{1, 2} {
		t.Run(fmt.Sprint("in message ", ordinal), func(t *testing.T) {
			withLateCluster(t, func(f *lateCluster) {
				test(f, func(call lateCall) func() {
					ctx, cancel := context.WithCancel(f.t.Context())
					deliver, result := f.hold(ctx, op, ordinal, call)
					cancel()
					<-result
					return func() {
						deliver()
						time.Sleep(time.Second)
					}
				})
			})
		})
	}
	for _, at := range []string{"b", "c"} {
		t.Run("unread at "+at, func(t *testing.T) {
			withLateCluster(t, func(f *lateCluster) {
				test(f, func(call lateCall) func() {
					return func() {
						if err := call(ofGoneCaller(f.t), at); !errors.Is(err, protocol.ErrCallerGone) {
							f.t.Errorf("the late call returns %v, want ErrGone", err)
						}
					}
				})
			})
		})
	}
}

func ofGoneCaller(t *testing.T) context.Context {
	return protocol.WithCallerProbe(t.Context(), func(context.Context) error { return protocol.ErrCallerGone })
}

func (f *lateCluster) quota(cost int64) bucket.Request {
	return bucket.Request{Key: f.key, Limit: bucket.Limit{Burst: 100}, Cost: cost}
}

func (f *lateCluster) check(r bucket.Request) bucket.Decision {
	f.t.Helper()
	d, err := f.Node("a").Check(f.t.Context(), r)
	if err != nil || d.Degraded {
		f.t.Fatalf("Check: %+v, %v", d, err)
	}
	return d
}

func (f *lateCluster) reset(ctx context.Context, at string) error {
	return f.Node(at).Reset(ctx, f.key)
}

func (f *lateCluster) block(ctx context.Context, at string) error {
	return f.Node(at).Block(ctx, f.quota(0), time.Hour)
}

func (f *lateCluster) release(ctx context.Context, at string) error {
	results, err := f.Node(at).Settle(ctx, bucket.Settlement{Key: f.key, ID: "ann"})
	if err == nil && !results[0].Known {
		return errors.New("the slot is not known")
	}
	return err
}

func (f *lateCluster) acquire(id string, ttl time.Duration) bool {
	f.t.Helper()
	return f.check(bucket.Request{Key: f.key, Limit: limit(f.t, "concurrency 1"), Cost: 1, ID: id, Reserve: ttl}).Allowed
}

func TestAbandonedResetKeepsLaterSpend(t *testing.T) {
	eachDelay(t, protocol.OpReset, func(f *lateCluster, abandon func(lateCall) func()) {
		f.check(f.quota(100))
		resume := abandon(f.reset)
		must(f.t, f.reset(f.t.Context(), "a"))
		f.check(f.quota(70))
		resume()
		if left := f.check(f.quota(0)).Remaining; left != 30 {
			f.t.Errorf("%d tokens are left, want 30", left)
		}
	})
}

func TestAbandonedResetKeepsLaterBlock(t *testing.T) {
	eachDelay(t, protocol.OpReset, func(f *lateCluster, abandon func(lateCall) func()) {
		resume := abandon(f.reset)
		must(f.t, f.block(f.t.Context(), "a"))
		resume()
		if !f.check(f.quota(1)).Banned {
			f.t.Error("the block is lifted")
		}
	})
}

func TestAbandonedBlockKeepsLaterReset(t *testing.T) {
	eachDelay(t, protocol.OpBlock, func(f *lateCluster, abandon func(lateCall) func()) {
		resume := abandon(f.block)
		must(f.t, f.block(f.t.Context(), "a"))
		must(f.t, f.reset(f.t.Context(), "a"))
		resume()
		if !f.check(f.quota(1)).Allowed {
			f.t.Error("the key is blocked again")
		}
	})
}

func TestAbandonedReleaseKeepsLaterSlot(t *testing.T) {
	eachDelay(t, protocol.OpSettle, func(f *lateCluster, abandon func(lateCall) func()) {
		f.acquire("ann", time.Millisecond)
		time.Sleep(time.Second)
		f.acquire("ann", time.Minute)
		resume := abandon(f.release)
		must(f.t, f.release(f.t.Context(), "a"))
		if !f.acquire("ann", time.Minute) {
			f.t.Fatal("the repeated release had no effect")
		}
		resume()
		if f.acquire("bob", time.Minute) {
			f.t.Fatal("a second caller has the slot")
		}
		must(f.t, f.release(f.t.Context(), "b"))
		if !f.acquire("carl", time.Minute) {
			f.t.Error("a release at the holder had no effect")
		}
	})
}

// The repeated reset goes to another holder, which then hands the key back.
func TestAbandonedResetKeepsSpendAcrossHandoffs(t *testing.T) {
	withLateCluster(t, func(f *lateCluster) {
		f.Add("d")
		var keys []string
		for i := range 32 {
			keys = append(keys, f.KeyAt("d", fmt.Sprint("k", i, "-")))
		}
		f.Leave("d")
		f.Settle()
		f.key = keys[slices.IndexFunc(keys, func(key string) bool { return f.Holder(key) == "b" })]
		ctx, cancel := context.WithCancel(f.t.Context())
		deliver, _ := f.hold(ctx, protocol.OpReset, 2, f.reset)
		cancel()
		f.Add("d")
		must(f.t, f.reset(f.t.Context(), "a"))
		f.check(f.quota(70))
		f.Leave("d")
		f.Settle()
		deliver()
		time.Sleep(time.Second)
		if left := f.check(f.quota(0)).Remaining; left != 30 {
			f.t.Errorf("%d tokens are left, want 30", left)
		}
	})
}

func TestOvertakenWriteIsAppliedIfItsCallerWaits(t *testing.T) {
	withLateCluster(t, func(f *lateCluster) {
		ctx := f.t.Context()
		f.check(f.quota(100))
		deliver, result := f.hold(ctx, protocol.OpReset, 2, f.reset)
		must(f.t, f.block(ctx, "a"))
		deliver()
		must(f.t, <-result)
		if d := f.check(f.quota(100)); !d.Allowed {
			f.t.Errorf("after the reset: %+v", d)
		}

		deliver, result = f.hold(ctx, protocol.OpBlock, 2, f.block)
		must(f.t, f.reset(ctx, "a"))
		deliver()
		must(f.t, <-result)
		if d := f.check(f.quota(1)); !d.Banned {
			f.t.Errorf("after the block: %+v", d)
		}
	})
}

func TestAbandonedAmendmentIsNotApplied(t *testing.T) {
	withLateCluster(t, func(f *lateCluster) {
		set := func(value string) func(time.Time, ledger.View) (ledger.Amendment, error) {
			return func(time.Time, ledger.View) (ledger.Amendment, error) {
				return ledger.Amendment{Entries: []ledger.Entry{{Key: "o", Value: value}}}, nil
			}
		}
		_, err := f.Node("a").Amend(f.t.Context(), set("later"))
		must(f.t, err)
		_, err = f.Node("c").Amend(protocol.OutliveCaller(ofGoneCaller(f.t)), set("abandoned"))
		if e, _ := f.Node("c").Ledger().View().Get("o"); e.Value != "later" || !errors.Is(err, protocol.ErrCallerGone) {
			f.t.Errorf("the value is %q after the error %v, want the later one and ErrGone", e.Value, err)
		}
	})
}
