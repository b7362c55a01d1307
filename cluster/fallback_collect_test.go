package cluster_test

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Under bucket.Share, a node that cannot reach a key's holder admits its share, an equal fraction
// of the limit. The next holder collects these charges from all nodes before it decides.

// A modelBucket is a reference bucket that tracks admissions.
type modelBucket struct {
	mu       sync.Mutex
	consumed float64       // guarded by mu, like the fields below
	at       time.Duration // of the last admission
	worst    float64       // largest excess over the limit
}

func (m *modelBucket) admit(now time.Duration, l bucket.Limit, cost int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.consumed = max(m.consumed-float64(now-m.at)*float64(l.Tokens)/float64(l.Per), 0) + float64(cost)
	m.at = now
	m.worst = max(m.worst, m.consumed-float64(l.Burst))
}

type checkFunc func(n *cluster.Node, r bucket.Request) (bucket.Decision, error)

func viaCheck(n *cluster.Node, r bucket.Request) (bucket.Decision, error) {
	return n.Check(context.Background(), r)
}

func viaCheckEach(n *cluster.Node, r bucket.Request) (bucket.Decision, error) {
	all := []*cluster.SingleCheck{{Request: r}, {Request: bucket.Request{Key: "another", Limit: r.Limit}}}
	n.CheckEach(context.Background(), all)
	return all[0].Decision, all[0].Err
}

func viaCheckAll(n *cluster.Node, r bucket.Request) (d bucket.Decision, err error) {
	ds, err := n.CheckAll(context.Background(), []bucket.Request{r, {Key: "another", Limit: r.Limit}})
	if err == nil {
		d = ds[0]
		d.Allowed = ds.Allowed()
	}
	return d, err
}

// chargeDelay is longer than the tick for which a new holder's first sync decision may wait, and
// shorter than the default Config.PeerWait.
const chargeDelay = 40 * time.Millisecond

// A slowChargeTransport delays charges, so that they reach a new holder later than checks do.
type slowChargeTransport struct{ protocol.Transport }

func (t slowChargeTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return slowChargePeer{t.Transport.Peer(id, addr)}
}

type slowChargePeer struct{ protocol.Peer }

func (p slowChargePeer) Send(req *protocol.Request) {
	if req.Op == protocol.OpCharge {
		time.AfterFunc(chargeDelay, func() { p.Peer.Send(req) })
		return
	}
	p.Peer.Send(req)
}

// loseHolder isolates a holder under excess load, and returns the largest overshoot of any key, in tokens.
func loseHolder(t *testing.T, l bucket.Limit, check checkFunc, prepare func(*cluster.Node)) float64 {
	const enough = time.Second / 2 // to fail over and drain all buckets
	c := clustertest.StartWith(t, clustertest.Setup{
		Config: func(c *cluster.Config) { c.Transport = slowChargeTransport{c.Transport} },
	}, "a", "b", "c", "d", "e")
	for _, name := range c.Names() {
		prepare(c.Node(name))
	}
	keys, meters := make([]string, 4), make([]modelBucket, 4)
	for i := range keys {
		keys[i] = c.KeyAt("a", fmt.Sprint("k", i))
	}
	begin := time.Now()
	var cutAt, replacedAt atomic.Int64                                // since begin; 0 before
	req := bucket.Request{Limit: l, Cost: 1, Durability: bucket.Sync} // sync, so failover loses no decision
	call := func(n *cluster.Node, i int) {
		req := req
		req.Key = keys[i]
		for at := replacedAt.Load(); at == 0 || time.Since(begin) < time.Duration(at)+enough; at = replacedAt.Load() {
			d, err := check(n, req)
			if err != nil {
				t.Error(err)
			}
			if d.Allowed {
				meters[i].admit(time.Since(begin), l, 1)
			}
			if cutAt.Load() != 0 && d.Allowed && !d.Degraded && d.Node != "a" {
				replacedAt.CompareAndSwap(0, int64(time.Since(begin)))
			}
			if !d.Allowed { // short, to drain the new bucket before the charges arrive
				time.Sleep(time.Millisecond)
			}
		}
	}
	var callers sync.WaitGroup
	for _, name := range []string{"b", "c", "d", "e"} {
		n := c.Node(name)
		for i := range keys {
			callers.Go(func() { call(n, i) })
		}
	}
	time.Sleep(time.Second / 4)
	c.Cut("a")
	cutAt.Store(int64(time.Since(begin)))
	callers.Wait()
	worst := 0.0
	for i := range meters {
		worst = max(worst, meters[i].worst)
	}
	return worst
}

// The next holder first collects what bucket.Share admitted, so the limit is not exceeded.
func TestNextHolderKnowsShares(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, c := range []struct {
		name, limit string
		check       checkFunc
	}{
		{"Check", "60/s burst 60", viaCheck},
		{"Check", "60/s burst 300", viaCheck},
		{"Check", "60/s burst 10", viaCheck},
		{"CheckEach", "60/s burst 300", viaCheckEach},
		{"CheckAll", "60/s burst 300", viaCheckAll},
	} {
		t.Run(c.name+" "+c.limit, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if worst := loseHolder(t, limit(t, c.limit), c.check, func(*cluster.Node) {}); worst > 1 {
					t.Errorf("%.1f tokens were admitted beyond the limit", worst)
				}
			})
		})
	}
}

// Planted bug: the new holder decides before collecting.
func TestNextHolderTooEarly(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		if worst := loseHolder(t, limit(t, "60/s burst 300"), viaCheck, (*cluster.Node).PlantEarlyDecisions); worst < 10 {
			t.Errorf("%.1f tokens were admitted beyond the limit, want at least 10", worst)
		}
	})
}

func TestHolderLossNeverExceedsQuota(t *testing.T) {
	testtier.Slow(t)
	for name, lose := range map[string]func(c *clustertest.Cluster){
		"isolated": func(c *clustertest.Cluster) { c.Cut("a") },
		"dies":     func(c *clustertest.Cluster) { c.Kill("a") },
		"leaves":   func(c *clustertest.Cluster) { c.Leave("a") },
	} {
		for _, text := range []string{"window 50 per 1s", "quota 300"} {
			t.Run(name+", "+text, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, l := clustertest.Start(t, "a", "b", "c", "d", "e"), limit(t, text)
					req := bucket.Request{Key: c.KeyAt("a", "k"), Limit: l, Cost: 1, Durability: bucket.Sync}
					var (
						mu       sync.Mutex
						admitted = map[int64]int64{} // by window; guarded by mu
						callers  sync.WaitGroup
					)
					for _, name := range []string{"b", "c", "d", "e"} {
						node := c.Node(name) // outside the goroutine, because c is not safe for concurrent use
						callers.Go(func() {
							for began := time.Now(); time.Since(began) < 7*time.Second; time.Sleep(3 * time.Millisecond) {
								d, err := viaCheck(node, req)
								if err != nil {
									t.Error(err)
								}
								if d.Allowed {
									mu.Lock()
									admitted[time.Now().UnixNano()/int64(cmp.Or(l.Per, 24*time.Hour))]++ // a quota has one window
									mu.Unlock()
								}
							}
						})
					}
					time.Sleep(500 * time.Millisecond)
					lose(c)
					callers.Wait()
					for window, got := range admitted {
						if got > l.Burst {
							t.Errorf("%d admitted in window %d, want at most %d", got, window, l.Burst)
						}
					}
				})
			})
		}
	}
}
