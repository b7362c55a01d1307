package cluster

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

func TestRingConvergencePollBacksOff(t *testing.T) {
	for _, tt := range []struct {
		agreesAfter, within time.Duration
		most                int // requests per member
	}{{100 * time.Millisecond, 130 * time.Millisecond, 12}, {time.Minute, convergeWait, 30}} {
		synctest.Test(t, func(t *testing.T) {
			var n *Node
			began := time.Now()
			n, s, _ := scriptedNode(t, func(_ ring.Member, req *protocol.Request) error {
				if time.Since(began) >= tt.agreesAfter {
					req.Response.Epoch = n.peers.View().Table.Epoch()
				}
				return nil
			})
			if err := n.readiness.awaitAgreement(t.Context()); err != nil || time.Since(began) > tt.within || s.requestCount() > 4*tt.most {
				t.Errorf("%+v: %v after %v and %d requests to 4 members", tt, err, time.Since(began), s.requestCount())
			}
		})
	}
}

func TestStalledHolderCollectsOnlyFromMembersWithCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var listed [5]atomic.Bool
		n, _, _ := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if req.Checks[0].Term > 0 {
				listed[to[0]-'a'].Store(true)
			} else if to == "c" {
				req.Response.PendingCharges = 1
			}
			return nil
		})
		n.charger.onFailovers([]core.Takeover{{Partition: 1, Term: 1}, {Partition: 2, Term: 1}}, true)
		synctest.Wait()
		for i, want := range []bool{false, false, true, false, false} {
			if listed[i].Load() != want {
				t.Errorf("%c got the list: %v, want %v", 'a'+i, !want, want)
			}
		}
	})
}

func TestCollectCoversAllPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, func(ring.Member, *protocol.Request) error { return nil })
		r.OnLost = bucket.Share
		for want := range int64(2) {
			reqs := []protocol.Request{{Op: protocol.OpCollect, Checks: []protocol.Check{{AllPartitions: true}}}}
			n.Handle("b", reqs)
			if got := reqs[0].Response.PendingCharges; got != want {
				t.Errorf("%d charges are reported, want %d", got, want)
			}
			time.Sleep(time.Second)
			n.fallback.shares.Take(n.self.now(), 0, 5, 7, &r)
		}
	})
}
