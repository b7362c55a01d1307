package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

const evacuationTimeout = 6 * time.Second

// An evacuationCluster has exhausted quotas on all its holders.
type evacuationCluster struct{ *clustertest.Cluster }

func startEvacuationCluster(t *testing.T, role cluster.Role, names ...string) evacuationCluster {
	c := evacuationCluster{clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
		c.Ring.Partitions, c.Ring.VirtualNodes, c.Role = 64, 16, role
		if role == cluster.RoleAuto {
			c.Holders = 3
		}
	}}, names...)}
	if allowed, _ := c.checkAll(t, "a"); allowed != 30 {
		t.Fatalf("%d of 30 new quotas admit a request", allowed)
	}
	return c
}

func (c evacuationCluster) checkAll(t *testing.T, at string) (allowed, degraded int) {
	for i := range 30 {
		r := bucket.Request{Key: fmt.Sprint("user/", i), Limit: bucket.Limit{Burst: 1}, Cost: 1, Durability: bucket.Sync}
		switch d, err := c.Node(at).Check(t.Context(), r); {
		case err != nil:
			t.Fatal(err)
		case d.Allowed:
			allowed++
		case d.Degraded:
			degraded++
		}
	}
	return allowed, degraded
}

// splitAtHeir returns the holder a with its heir, and the other nodes.
func (c evacuationCluster) splitAtHeir(t *testing.T) (pair, others []string) {
	at, err := c.Node("a").Locate(c.KeyAt("a", "key"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"b", "c", "d", "e"} {
		if name != string(at.Heir) {
			others = append(others, name)
		}
	}
	return []string{"a", string(at.Heir)}, others
}

// leaveAll stops the nodes concurrently, and returns their errors.
func (c evacuationCluster) leaveAll(t *testing.T, names ...string) error {
	ctx, cancel := context.WithTimeout(t.Context(), evacuationTimeout)
	defer cancel()
	errs := make([]error, len(names))
	var leaving sync.WaitGroup
	for i, name := range names {
		n := c.Node(name)
		leaving.Go(func() { errs[i] = n.Leave(ctx) })
	}
	leaving.Wait()
	for _, name := range names {
		c.Kill(name)
	}
	return errors.Join(errs...)
}

// The last node resumes too late for a handoff. As a candidate, it has never held a partition.
func TestLeaversEvacuateToLateNode(t *testing.T) {
	for role, leavers := range map[cluster.Role][]string{cluster.RoleHolder: {"a", "b"}, cluster.RoleAuto: {"a", "b", "c"}} {
		synctest.Test(t, func(t *testing.T) {
			c := startEvacuationCluster(t, role, leavers...)
			c.Add("last")
			c.Freeze("last")
			time.AfterFunc(evacuationTimeout*5/6, func() { c.Thaw("last") })
			if err := c.leaveAll(t, leavers...); errors.Is(err, cluster.ErrBucketsLost) {
				t.Errorf("role %v: Leave: %v", role, err)
			}
			time.Sleep(5 * time.Second)
			if allowed, degraded := c.checkAll(t, "last"); allowed+degraded > 0 {
				t.Errorf("role %v: %d exhausted quotas admit again, and %d are undecided", role, allowed, degraded)
			}
		})
	}
}

func TestLeaveReportsDiscardedBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c")
		c.Freeze("c")
		if err := c.leaveAll(t, "a", "b"); !errors.Is(err, cluster.ErrBucketsLost) {
			t.Errorf("Leave = %v, want ErrBucketsLost", err)
		}
	})
}

// Neither knows that the other is leaving, so each could take its copies for replicated.
func TestPausedHolderAndHeirReportLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c", "d", "e")
		time.Sleep(time.Second)
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		pair, survivors := c.splitAtHeir(t)
		for _, name := range pair {
			c.Freeze(name)
		}
		for _, name := range pair {
			if err := c.Node(name).Leave(expired); !errors.Is(err, cluster.ErrBucketsLost) {
				t.Errorf("Leave of %s = %v, want ErrBucketsLost", name, err)
			}
		}
		time.Sleep(15 * time.Second)
		var lost uint64
		for _, name := range survivors {
			lost += c.Node(name).Stats().Partitions.Moved[core.Cold]
		}
		if lost == 0 {
			t.Error("the survivors count no cold start")
		}
	})
}

func TestStatusReportsUnknownSpendWithoutState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c", "d", "e")
		time.Sleep(time.Second)
		pair, survivors := c.splitAtHeir(t)
		c.Freeze(pair[0])
		c.Freeze(pair[1])
		time.Sleep(15 * time.Second)
		if s := c.Node(survivors[0]).Status(); s.UnknownPartitions == 0 {
			t.Errorf("a survivor reports no unknown spend, only %q", s.Warnings)
		}
	})
}

// The others have stayed, and wait for the copies that they lack.
func TestLeaveReportsLossAfterLongNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c")
		c.Freeze("a")
		time.Sleep(90 * time.Second)
		if err := c.leaveAll(t, "a"); !errors.Is(err, cluster.ErrBucketsLost) {
			t.Errorf("Leave = %v, want ErrBucketsLost", err)
		}
	})
}

// An evacuationOnly transport loses all buckets but those of evacuations, so that neither a handoff
// nor a replica preserves them. It also loses half the parcels of the first evacuation message.
type evacuationOnly struct {
	protocol.Transport
	isOn, hasCut atomic.Bool
}

func (tr *evacuationOnly) Peer(id ring.Member, addr string) protocol.Peer {
	return evacuationOnlyPeer{tr.Transport.Peer(id, addr), tr}
}

type evacuationOnlyPeer struct {
	protocol.Peer
	transport *evacuationOnly
}

func (p evacuationOnlyPeer) Send(req *protocol.Request) {
	switch msg, err := new(core.Decoder).ReadMessage(req.Body); {
	case !p.transport.isOn.Load(), req.Op != protocol.OpCoreMessage, err != nil, len(msg.Parts) == 0:
	case msg.Kind != core.Merge:
		time.AfterFunc(req.Wait, func() { req.Done(protocol.ErrPeerSilent) })
		return
	case !p.transport.hasCut.Swap(true):
		msg.Parts = msg.Parts[:len(msg.Parts)/2]
		req.Body = msg.Append(nil)
	}
	p.Peer.Send(req)
}

// An evacuation is repeated until the receiver has confirmed every copy.
func TestPartialEvacuationIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lossy := new(evacuationOnly)
		c := evacuationCluster{clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Ring.Partitions, c.Ring.VirtualNodes = 64, 16
			if c.Name == "a" {
				lossy.Transport, c.Transport = c.Transport, lossy
			}
		}}, "a", "b", "c")}
		time.Sleep(time.Second)
		lossy.isOn.Store(true)
		quota := bucket.Limit{Burst: 1}
		spendEach(t, c.Cluster, quota, 200, 1)
		if err := c.leaveAll(t, "a"); errors.Is(err, cluster.ErrBucketsLost) || !lossy.hasCut.Load() {
			t.Fatalf("Leave = %v, and began an evacuation: %t", err, lossy.hasCut.Load())
		}
		c.Settle()
		for key, allowed := range spendEach(t, c.Cluster, quota, 200, 1) {
			if allowed > 0 {
				t.Errorf("the exhausted quota of %s admits again", key)
			}
		}
	})
}

// Nobody could take the buckets, so there is nothing to wait for or to report.
func TestLastNodesLeaveAtOnceAfterCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c")
		c.Kill("c")
		time.Sleep(time.Second)
		began := time.Now()
		if err := c.leaveAll(t, "a", "b"); err != nil || time.Since(began) > evacuationTimeout/2 {
			t.Errorf("Leave = %v after %v", err, time.Since(began))
		}
	})
}

// The failed host cannot be serving, because the last nodes have a quorum without it.
func TestLastNodesReportNoLossAfterHostFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startEvacuationCluster(t, cluster.RoleHolder, "a", "b", "c")
		c.Freeze("c")
		time.Sleep(90 * time.Second)
		if err := c.leaveAll(t, "a", "b"); err != nil {
			t.Errorf("Leave = %v", err)
		}
	})
}

// A watermarkSink transport counts the watermarks of evacuations, and leaves them unanswered.
type watermarkSink struct {
	protocol.Transport
	count atomic.Int64
}

func (tr *watermarkSink) Peer(id ring.Member, addr string) protocol.Peer {
	return watermarkSinkPeer{tr.Transport.Peer(id, addr), tr}
}

type watermarkSinkPeer struct {
	protocol.Peer
	transport *watermarkSink
}

func (p watermarkSinkPeer) Send(req *protocol.Request) {
	msg, err := new(core.Decoder).ReadMessage(req.Body)
	if req.Op != protocol.OpCoreMessage || err != nil || msg.Kind != core.Merge || len(msg.Parts) == 0 || !msg.Parts[0].Watermark {
		p.Peer.Send(req)
		return
	}
	p.transport.count.Add(int64(len(msg.Parts)))
	time.AfterFunc(req.Wait, func() { req.Done(protocol.ErrPeerSilent) })
}

// A silent holder may have missed releases. Telling the others must leave time to announce the departure.
func TestLeaverSendsWatermarksOnlyDuringSilence(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			sink := new(watermarkSink)
			c := evacuationCluster{clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
				c.Ring.Partitions, c.Ring.VirtualNodes = 64, 16
				if c.Name == "a" {
					sink.Transport, c.Transport = c.Transport, sink
				}
			}}, "a", "b", "c", "d", "e")}
			time.Sleep(time.Second)
			if isSilent {
				c.Freeze("e")
			}
			time.Sleep(10 * time.Second)
			if err := c.leaveAll(t, "a"); err != nil || (sink.count.Load() > 0) != isSilent {
				t.Errorf("with a silent holder %t: Leave = %v, after %d watermarks", isSilent, err, sink.count.Load())
			}
		})
	}
}
