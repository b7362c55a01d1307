package peer

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// These tests send requests to a failed peer. A frozen peer keeps its connections open, as
// under SIGSTOP. Peer.ResetBackoff reports that the peer is reachable again.

// After one timeout, requests fail fast, except for a probe every 100 ms.
func TestFrozenPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 50 * time.Millisecond
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", wait)); err != nil {
			t.Fatalf("Send: %v", err)
		}
		f.host.freeze()
		took, err := f.forward(newRequest("k", wait))
		if !errors.Is(err, protocol.ErrPeerSilent) || took < wait || took > wait+tick {
			t.Errorf("first Send of a frozen peer: %v after %v, want ErrPeerSilent after %v", err, took, wait)
		}
		paid, start := 0, time.Now()
		for range 1000 {
			took, err := f.forward(newRequest("k", wait))
			if !errors.Is(err, protocol.ErrPeerSilent) || took > wait+tick {
				t.Errorf("Send of a frozen peer: %v after %v, want ErrPeerSilent after at most %v", err, took, wait)
			}
			if took > 0 {
				paid++
			}
			time.Sleep(time.Millisecond)
		}
		if most := int(time.Since(start)/probeInterval) + 1; paid > most || paid < most/2 {
			t.Errorf("%d of 1000 requests in %v waited, want one in %v", paid, time.Since(start), probeInterval)
		}
		f.host.thaw()
		synctest.Wait()
		if took, err := f.forward(newRequest("k", wait)); err != nil || took > 0 {
			t.Errorf("Send after the peer thawed: %v after %v, want a response immediately", err, took)
		}
		if got := f.a.Stats().Late; got == 0 {
			t.Error("no late responses were counted")
		}
	})
}

func TestSlowPeerIsNotMarkedSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 50 * time.Millisecond
		f := newTestPair(t, Config{}, handler{respond: func(ring.Member, []protocol.Request) { time.Sleep(30 * time.Millisecond) }})
		var answered, late, failedFast atomic.Int64
		var running sync.WaitGroup
		for i := range 40 {
			running.Go(func() {
				time.Sleep(time.Duration(i) * 1700 * time.Microsecond) // the tail of the queue times out
				for range 50 {
					switch took, err := f.forward(newRequest("k", wait)); {
					case err == nil:
						answered.Add(1)
					case took >= wait:
						late.Add(1)
					default:
						failedFast.Add(1)
					}
				}
			})
		}
		running.Wait()
		if n := failedFast.Load(); n > 0 || answered.Load() == 0 || late.Load() == 0 {
			t.Errorf("%d requests were served, %d too late, %d ended immediately; want some, some and none",
				answered.Load(), late.Load(), n)
		}
	})
}

// Timeouts hold even if the writer blocks.
func TestFrozenPeerBlocksWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait = 50 * time.Millisecond
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", wait)); err != nil {
			t.Fatalf("Send: %v", err)
		}
		f.host.freeze()
		var wg sync.WaitGroup
		key := strings.Repeat("k", bucket.MaxKey)
		for range 5000 {
			wg.Go(func() {
				took, err := f.forward(newRequest(key, wait))
				if !errors.Is(err, protocol.ErrPeerSilent) || took != wait && took != 0 {
					t.Errorf("Send: %v after %v, want ErrPeerSilent after %v", err, took, wait)
				}
			})
		}
		wg.Wait()
		f.host.thaw()
		synctest.Wait()
		if _, err := f.forward(newRequest("k", wait)); err != nil {
			t.Errorf("Send after the peer thawed: %v", err)
		}
	})
}

func TestReconnectAfterKeepaliveTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Fatalf("Send: %v", err)
		}
		f.host.freeze()
		for range 600 {
			if took, err := f.forward(newRequest("k", 50*time.Millisecond)); err == nil || took > 50*time.Millisecond+tick {
				t.Fatalf("Send of a frozen peer: %v after %v", err, took)
			}
			time.Sleep(100 * time.Millisecond)
		}
		f.host.thaw()
		time.Sleep(2 * maxReconnectDelay)
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Errorf("Send after the peer thawed: %v", err)
		}
	})
}

func TestTimeoutsAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.host.setBlackholed(true)
		var wg sync.WaitGroup
		for i := range 200 {
			wait := time.Duration(1+(i*7919)%2000) * 100 * time.Microsecond
			req := newRequest("k", wait)
			start := time.Now()
			f.peer.Send(req)
			wg.Go(func() {
				<-req.Finished()
				if took := time.Since(start); !errors.Is(req.Err, protocol.ErrPeerSilent) || took < wait || took > wait+tick {
					t.Errorf("Send with Wait %v: %v after %v", wait, req.Err, took)
				}
			})
		}
		wg.Wait()
	})
}

func TestBlackholedAddressFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.host.setBlackholed(true)
		const wait = 50 * time.Millisecond
		if took, err := f.forward(newRequest("k", wait)); !errors.Is(err, protocol.ErrPeerSilent) || took > wait+tick {
			t.Errorf("first Send: %v after %v, want ErrPeerSilent after %v", err, took, wait)
		}
		start, waited := time.Now(), time.Duration(0)
		for time.Since(start) < 20*time.Second {
			took, err := f.forward(newRequest("k", wait))
			if err == nil || took > wait+tick {
				t.Errorf("Send: %v after %v", err, took)
			}
			waited += took
			time.Sleep(10 * time.Millisecond)
		}
		if waited > 2*time.Second {
			t.Errorf("requests waited %v in 20s, want at most 2s", waited)
		}
		f.host.setBlackholed(false)
		time.Sleep(4 * time.Second)
		if _, err := f.forward(newRequest("k", wait)); err != nil {
			t.Errorf("Send once the address responds: %v", err)
		}
	})
}

func TestConnectionRefusedFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Fatalf("Send: %v", err)
		}
		f.kill()
		synctest.Wait()
		for range 100 {
			took, err := f.forward(newRequest("k", time.Second))
			if took > 0 || !errors.Is(err, protocol.ErrPeerLost) || !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("Send of a dead peer: %v after %v, want ErrPeerLost with ECONNREFUSED immediately", err, took)
			}
			time.Sleep(13 * time.Millisecond)
		}
		f.start(allowAll{})
		time.Sleep(maxReconnectDelay)
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Errorf("Send %v after the peer's return: %v", maxReconnectDelay, err)
		}
	})
}

func TestBackSkipsReconnectBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.kill()
		f.forward(newRequest("k", time.Second))
		time.Sleep(10 * time.Second)
		f.start(allowAll{})
		synctest.Wait()
		f.peer.ResetBackoff()
		synctest.Wait()
		if took, err := f.forward(newRequest("k", time.Second)); err != nil || took > 0 {
			t.Errorf("Send after Back: %v after %v, want a response immediately", err, took)
		}
	})
}

// Sent requests fail and are never resent. Queued ones use the next stream.
func TestStreamBreaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := map[string]int{}
		f := newTestPair(t, Config{}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
			for i := range reqs {
				seen[strings.Clone(reqs[i].Checks[0].Request.Key)]++
			}
		}})
		f.forward(newRequest("first", time.Second))
		time.Sleep(2 * stableStreamAge)
		f.host.freeze()
		var requests []*protocol.Request
		for i := range 10 { // up to two are in flight, the rest queued
			requests = append(requests, newRequest(fmt.Sprint(i), time.Second))
			f.peer.Send(requests[i])
			synctest.Wait()
		}
		f.host.thaw()
		f.host.closeConns()
		start := time.Now()
		lost := 0
		for i, req := range requests {
			<-req.Finished()
			switch {
			case errors.Is(req.Err, protocol.ErrPeerLost):
				lost++
			case req.Err != nil:
				t.Errorf("request %d: %v", i, req.Err)
			}
		}
		if took := time.Since(start); took > 0 || lost > maxInFlight {
			t.Errorf("%d requests were lost after %v, want at most %d immediately", lost, took, maxInFlight)
		}
		for key, n := range seen {
			if n != 1 {
				t.Errorf("the peer received %q %d times, want once", key, n)
			}
		}
	})
}
