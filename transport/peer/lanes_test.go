package peer

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Each traffic class (lane) has its own stream: plain checks, sync checks, heartbeats, and moves
// (replicas and handoffs). A request that outlasts its normal timeouts is reported as
// Overdue, but stays open until Timeout, its overall timeout.

const syncTimeout = 5 * time.Second

// sendSync sends a sync check, which uses its own lane (traffic class), in its own batch if possible.
func (f *testPair) sendSync() *protocol.Request {
	req := extendableRequest()
	req.Timeout, req.Checks[0].Request.Durability = syncTimeout, bucket.Sync
	f.peer.Send(req)
	synctest.Wait()
	return req
}

// heartbeatFor verifies that heartbeats and plain checks are not delayed.
func (f *testPair) heartbeatFor(long time.Duration) {
	f.t.Helper()
	for end := time.Now().Add(long); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		began := time.Now()
		_, err := f.forward(extendableRequest())
		if err = errors.Join(err, sendControl(f.peer, slowMaxWait).Err); err != nil || time.Since(began) > 0 {
			f.t.Fatalf("check and heartbeat: %v after %v, expected immediate responses", err, time.Since(began))
		}
	}
}

// newDiskPair makes b call disk for each batch of sync checks or replicas.
func newDiskPair(t *testing.T, disk func(first *protocol.Request)) *testPair {
	t.Helper()
	return newTestPair(t, Config{}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
		if req := &reqs[0]; string(req.Body) == "replica" || len(req.Checks) > 0 && req.Checks[0].Request.Durability == bucket.Sync {
			disk(req)
		}
	}})
}

// A stalled disk delays only sync checks, which are reported as late but complete.
func TestStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(3 * time.Second)
		f := newDiskPair(t, func(req *protocol.Request) {
			if req.Wait < 2*time.Second {
				t.Errorf("the peer may wait for %v, expected the remaining Patience", req.Wait)
			}
			time.Sleep(time.Until(end))
		})
		replica := protocol.NewRequest()
		replica.Op, replica.Body, replica.Durable = protocol.OpCoreMessage, []byte("replica"), true
		replica.Wait, replica.Timeout = slowMaxWait, syncTimeout
		f.peer.Send(replica)
		reqs := []*protocol.Request{replica}
		for range 5 {
			reqs = append(reqs, f.sendSync())
			f.heartbeatFor(slowMaxWait)
		}
		for _, l := range f.a.Stats().Peers {
			if l.Silent {
				t.Errorf("lane %v is silent", l.Lane)
			}
		}
		for i, req := range reqs {
			<-req.Finished()
			if req.Err != nil || len(req.Overdue()) != 1 {
				t.Errorf("request %d: error %v, late %d times, expected a late response", i, req.Err, len(req.Overdue()))
			}
		}
		if lag, opened := f.peer.(*laneSet).Lag(), f.a.Stats().Opened; lag != 0 || opened != 4 {
			t.Errorf("plain checks have a lag of %v, and %d streams opened, expected 0 and 4", lag, opened)
		}
	})
}

// Queued sync checks end unsent once the peer is silent in all lanes, and later ones end immediately.
func TestSyncLaneOfFrozenPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		<-f.sendSync().Finished()
		f.host.freeze()
		for range maxInFlight {
			f.sendSync()
		}
		began, queued := time.Now(), f.sendSync()
		<-queued.Finished()
		if !queued.Unsent || time.Since(began) > blockingLaneSilence+probeInterval+tick {
			t.Errorf("queued request: %v after %v, expected it unsent after %v", queued.Err, time.Since(began), blockingLaneSilence)
		}
		f.sendSync() // the probe
		if next := f.sendSync(); len(next.Finished()) != 1 {
			t.Error("the next request waits")
		}
	})
}

// The first sync check survives a handshake longer than its maximum timeout.
func TestSyncLaneOpensSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{hello: func(protocol.Hello) error {
			time.Sleep(2 * slowMaxWait)
			return nil
		}})
		req := f.sendSync()
		<-req.Finished()
		if req.Err != nil {
			t.Error(req.Err)
		}
	})
}

// The longer a peer took to respond, the longer its silence may only mean that it is busy.
func TestIsSlow(t *testing.T) {
	const minSilence, maxSilence = 300 * time.Millisecond, 2 * time.Second
	for responseTime, expected := range map[time.Duration]time.Duration{
		0:                      minSilence,
		200 * time.Millisecond: minSilence + slowPeerFactor*200*time.Millisecond,
		time.Second:            maxSilence,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestPair(t, Config{}, handler{respond: func(ring.Member, []protocol.Request) { time.Sleep(responseTime) }})
			lanes := f.peer.(*laneSet)
			time.Sleep(time.Second) // the instant 0 means "never"
			if lanes.IsSlow(minSilence, maxSilence) {
				t.Error("a peer that was never reached counts as slow")
			}
			req := extendableRequest()
			req.Timeout = syncTimeout
			f.peer.Send(req)
			<-req.Finished()
			time.Sleep(expected - time.Millisecond)
			if !lanes.IsSlow(minSilence, maxSilence) {
				t.Errorf("after a response time of %v, the peer is not slow for %v", responseTime, expected)
			}
			time.Sleep(2 * time.Millisecond)
			if lanes.IsSlow(minSilence, maxSilence) {
				t.Errorf("after a response time of %v, the peer is slow for more than %v", responseTime, expected)
			}
		})
	}
}

// A new peer that has accepted the connection counts as slow for a bounded time, until its hello arrives.
func TestIsSlowDuringFirstHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{hello: func(protocol.Hello) error {
			time.Sleep(3 * time.Second)
			return nil
		}})
		f.sendSync()
		for _, expected := range []bool{true, true, false} {
			time.Sleep(900 * time.Millisecond)
			if got := f.peer.(*laneSet).IsSlow(0, 2*time.Second); got != expected {
				t.Errorf("IsSlow is %v, expected %v", got, expected)
			}
		}
		time.Sleep(time.Second)
	})
}

// A stream that is stuck while others work is replaced. If that does not help, it is not replaced again.
func TestStuckLane(t *testing.T) {
	for stuckStreams, isAnswered := range map[int32]bool{1: true, 100: false} {
		synctest.Test(t, func(t *testing.T) {
			var batches atomic.Int32
			f := newDiskPair(t, func(*protocol.Request) {
				if batches.Add(1) <= stuckStreams {
					<-t.Context().Done()
				}
			})
			var last *protocol.Request
			for range 2 {
				last = f.sendSync()
				f.heartbeatFor(syncTimeout + time.Second)
			}
			<-last.Finished()
			if (last.Err == nil) != isAnswered || f.a.Stats().Opened != 4 {
				t.Errorf("%d stuck streams: error %v, %d opened, expected 3 lanes and 1 replacement",
					stuckStreams, last.Err, f.a.Stats().Opened)
			}
		})
	}
}

// Only checks wait for other goroutines to fill their batch. In a burst that wait would cost a node its quorum.
func TestOnlyChecksYield(t *testing.T) {
	for lane, want := range map[protocol.Lane]bool{
		protocol.LaneChecks: true, protocol.LaneSync: true, protocol.LaneHeartbeats: false, protocol.LaneMoves: false,
	} {
		hasYielded := false
		(&link{lane: lane}).gatherRequests(func() { hasYielded = true })
		if hasYielded != want {
			t.Errorf("lane %v yields: %t, expected %t", lane, hasYielded, want)
		}
	}
}
