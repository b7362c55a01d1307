package peer_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// History is the state of sliding windows and bans. A block is a manual ban. Settling as Counted
// may start a ban, and as Cleared erases the key's spend and ban count.

// A historyCluster tests sliding windows and bans on three persistent holders. Gateway g forwards
// all requests.
type historyCluster struct {
	*clustertest.Cluster
	t     *testing.T
	setup clustertest.Setup
}

var historyHolders = []string{"a", "b", "c"}

func startHistoryCluster(t *testing.T) *historyCluster {
	f, root := &historyCluster{t: t, setup: overGRPC}, t.TempDir()
	f.setup.Config = func(c *cluster.Config) {
		c.Ring.Partitions, c.Role = 128, cluster.RoleGateway
		if c.Name == "g" {
			return
		}
		c.Role, c.StateDir = cluster.RoleHolder, filepath.Join(root, c.Name)
	}
	f.start()
	return f
}

func (f *historyCluster) start() {
	f.Cluster = clustertest.StartWith(f.t, f.setup, "a", "b", "c", "g")
	time.Sleep(time.Second) // until the replicas are whole
}

func (f *historyCluster) rollOut() {
	for _, name := range historyHolders {
		f.Leave(name)
		f.Add(name)
	}
}

func (f *historyCluster) killHolder() {
	f.Kill("b")
	f.Settle()
}

func (f *historyCluster) crash(downtime time.Duration) {
	for _, name := range f.Names() {
		f.Kill(name)
	}
	time.Sleep(downtime)
	f.start()
}

func syncRequest(key, limit string) bucket.Request {
	return bucket.Request{Key: key, Limit: bucket.MustParseLimit(limit), Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny}
}

// expect checks r, which must be denied until the given time, or allowed if that has passed.
func (f *historyCluster) expect(r bucket.Request, until time.Time, isBan bool) {
	f.t.Helper()
	const transit = 100 * time.Millisecond // state does not age between nodes
	d, err := f.Node("g").Check(f.t.Context(), r)
	left := max(time.Until(until), 0)
	if err != nil || d.Degraded || d.Allowed != (left == 0) || d.Banned != (isBan && left > 0) ||
		left > 0 && (d.RetryAfter < left || d.RetryAfter > left+transit) {
		f.t.Errorf("%s: %+v, %v; want a wait of %v, ban: %v", r.Key, d, err, left, isBan)
	}
}

func (f *historyCluster) take(r bucket.Request) {
	f.t.Helper()
	f.expect(r, time.Now(), false)
}

func (f *historyCluster) reserve(r bucket.Request, id string) {
	f.t.Helper()
	r.ID, r.Reserve = id, time.Hour
	f.take(r)
}

func (f *historyCluster) settle(s bucket.Settlement) {
	f.t.Helper()
	if got, err := f.Node("g").Settle(f.t.Context(), s); err != nil || !got[0].Known {
		f.t.Errorf("settle %+v: %+v, %v", s, got, err)
	}
}

// makeSteps spends a sliding window in three steps, of which the second is reserved. It returns the
// check of that state.
func (f *historyCluster) makeSteps(holder string) (verify func()) {
	r, first := syncRequest(f.KeyAt(holder, "steps"), "sliding 3 per 1h"), time.Now().Add(time.Hour)
	f.take(r)
	time.Sleep(300 * time.Millisecond)
	f.reserve(r, "open")
	time.Sleep(300 * time.Millisecond)
	third := time.Now().Add(time.Hour)
	f.take(r)
	return func() {
		f.expect(r, first, false)
		f.settle(bucket.Settlement{Key: r.Key, ID: "open"})
		f.take(r)
		f.expect(r, first, false)
		r.Cost = 2
		f.expect(r, third, false)
		r.Cost, r.Served = 1, true // returns the oldest token
		if _, err := f.Node("g").GiveBack(f.t.Context(), r); err != nil {
			f.t.Error(err)
		}
		r.Served = false
		f.take(r)
		if d, err := f.Node("g").Peek(f.t.Context(), r.Key, r.Limit); err != nil || d.RetryAfter < time.Until(third) {
			f.t.Errorf("%s: %+v, %v; want the next token in %v", r.Key, d, err, time.Until(third))
		}
	}
}

// makePenalties bans keys in each way, without letting time pass. It returns the check of that state.
func (f *historyCluster) makePenalties(holder string) (verify func()) {
	request := func(prefix, limit string) bucket.Request { return syncRequest(f.KeyAt(holder, prefix), limit) }
	now := time.Now()

	denied, struck := request("denied", "1/s ban 1h"), request("struck", "1/s ban 2s to 1h")
	for _, r := range []bucket.Request{denied, struck} {
		f.take(r)
		f.expect(r, now.Add(r.Limit.Ban.First), true)
	}
	counted := request("counted", "sliding 1 per 5m ban 10m")
	f.reserve(counted, "wrong")
	f.settle(bucket.Settlement{Key: counted.Key, ID: "wrong", Cost: 1, Outcome: bucket.Counted})

	cleared := request("cleared", "sliding 2 per 1h ban 1h")
	f.take(cleared)
	f.reserve(cleared, "right")
	f.settle(bucket.Settlement{Key: cleared.Key, ID: "right", Outcome: bucket.Cleared})

	blocked := request("blocked", "10/s")
	if err := f.Node("g").Block(f.t.Context(), blocked, time.Hour); err != nil {
		f.t.Error(err)
	}
	return func() {
		f.expect(denied, now.Add(time.Hour), true)
		f.expect(counted, now.Add(10*time.Minute), true)
		f.expect(blocked, now.Add(time.Hour), true)
		f.take(cleared)
		f.take(cleared)
		time.Sleep(time.Until(now.Add(3 * time.Second)))
		f.take(struck)
		f.expect(struck, time.Now().Add(4*time.Second), true)
	}
}

// With sync, sliding windows, bans and ban escalation survive an immediate failure and expire on time.
func TestHistorySurvives(t *testing.T) {
	testtier.Slow(t)
	for name, event := range map[string]func(*historyCluster){
		"rollout":       (*historyCluster).rollOut,
		"killed holder": (*historyCluster).killHolder,
		"crash":         func(f *historyCluster) { f.crash(time.Minute) },
		"long downtime after a snapshot": func(f *historyCluster) {
			time.Sleep(12 * time.Second)
			f.crash(30 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startHistoryCluster(t)
				var checks []func()
				for _, prepare := range []func(string) func(){f.makeSteps, f.makePenalties} {
					for _, holder := range historyHolders {
						checks = append(checks, prepare(holder))
					}
				}
				event(f)
				for _, verify := range checks {
					verify()
				}
			})
		})
	}
}

// With sync, no interval exceeds a sliding window while traffic runs through a rollout, a
// full-cluster crash and a failover.
func TestSlidingThroughFailures(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startHistoryCluster(t)
		var gateway atomic.Pointer[cluster.Node]
		var clients sync.WaitGroup
		gateway.Store(f.Node("g"))
		defer clients.Wait()
		defer gateway.Store(nil)
		for _, holder := range historyHolders {
			for cost, limit := range map[int64]string{1: "sliding 4 per 6s", 10: "sliding 40 per 6s"} {
				r := syncRequest(f.KeyAt(holder, fmt.Sprint("cost", cost)), limit)
				r.Cost = cost
				clients.Go(func() { exhaustWindow(t, &gateway, r) })
			}
		}
		for _, event := range []func(){f.rollOut, func() { f.crash(0) }, f.killHolder} {
			time.Sleep(500 * time.Millisecond)
			event()
			gateway.Store(f.Node("g"))
			time.Sleep(6 * time.Second)
		}
	})
}

// exhaustWindow repeats r until gateway is nil, and reports any interval with too many admissions.
func exhaustWindow(t *testing.T, gateway *atomic.Pointer[cluster.Node], r bucket.Request) {
	var admitted []time.Time // when each request began
	most := int(r.Limit.Burst / r.Cost)
	for n := gateway.Load(); n != nil; n = gateway.Load() {
		began := time.Now()
		if d, err := n.Check(t.Context(), r); err == nil && d.Allowed {
			if i := len(admitted) - most; i >= 0 && time.Since(admitted[i]) < r.Limit.Per {
				t.Errorf("%s: %d requests admitted within %v", r.Key, most+1, time.Since(admitted[i]))
			}
			admitted = append(admitted, began)
		}
		time.Sleep(230 * time.Millisecond)
	}
	if len(admitted) < 3*most {
		t.Errorf("%s: %d requests admitted, want at least %d", r.Key, len(admitted), 3*most)
	}
}

// A forwarded check gets the same ErrBansFull as a local one, with its whole text.
func TestBansFullIsForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setup := overGRPC
		setup.Config = func(c *cluster.Config) { c.MaxKeys = 8 }
		c := clustertest.StartWith(t, setup, "a", "b")
		r := syncRequest(c.KeyAt("b", "new"), "sliding 1 per 15m ban 15m to 1d")
		c.Spend(c.KeyAt("b", "banned"), r.Limit, 2)
		_, want := c.Node("b").Check(t.Context(), r)
		_, got := c.Node("a").Check(t.Context(), r)
		if !errors.Is(got, bucket.ErrBansFull) || !errors.Is(got, bucket.ErrFull) || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want ErrBansFull: %v", got, want)
		}
	})
}
