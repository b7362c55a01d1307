package peer

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Wait is its timeout for a silent peer, and MaxWait for a slow but live
// one. A request with MaxWait is extendable: each message from the peer restarts Wait.

const (
	slowWait    = 50 * time.Millisecond
	slowMaxWait = 500 * time.Millisecond
)

// newSlowPair makes b slow for checks only. The returned function sends heartbeats for a while,
// then calls then.
func newSlowPair(t *testing.T, takes time.Duration) (f *testPair, heartbeat func(long time.Duration, then func())) {
	t.Helper()
	f = newTestPair(t, Config{MaxBatch: protocol.MaxChecks}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
		if reqs[0].Op == protocol.OpCoreMessage {
			return
		}
		if w := reqs[0].Wait; w <= slowWait || w > slowMaxWait {
			t.Errorf("the peer got the timeout %v, want more than %v and at most %v", w, slowWait, slowMaxWait)
		}
		time.Sleep(takes)
	}})
	var senders sync.WaitGroup
	t.Cleanup(senders.Wait)
	return f, func(long time.Duration, then func()) {
		senders.Go(func() {
			for end := time.Now().Add(long); time.Now().Before(end); time.Sleep(7 * time.Millisecond) {
				if req := sendControl(f.peer, time.Second); req.Err != nil {
					t.Errorf("control message: %v", req.Err)
				}
			}
			then()
		})
	}
}

// sendControl sends a control message and waits for it.
func sendControl(p protocol.Peer, wait time.Duration) *protocol.Request {
	req := protocol.NewRequest()
	req.Op, req.Body, req.Wait = protocol.OpCoreMessage, []byte("b"), wait
	p.Send(req)
	<-req.Finished()
	return req
}

func extendableRequest() *protocol.Request {
	req := newRequest("k", slowWait)
	req.MaxWait = slowMaxWait
	return req
}

func TestActivityOnOtherLinkExtendsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, heartbeat := newSlowPair(t, 3*slowWait)
		heartbeat(3*slowWait, func() {})
		if took, err := f.forward(extendableRequest()); err != nil || took != 3*slowWait {
			t.Errorf("Send of a slow peer: %v after %v, want a response after %v", err, took, 3*slowWait)
		}
	})
}

func TestResponsesExtendQueuedTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const takes = 30 * time.Millisecond
		f, _ := newSlowPair(t, takes)
		var reqs []*protocol.Request
		for range 8 {
			req := extendableRequest()
			for len(req.Checks) < protocol.MaxChecks { // fill a message
				req.Checks = append(req.Checks, req.Checks[0])
			}
			reqs = append(reqs, req)
			f.peer.Send(req)
		}
		began := time.Now()
		for i, req := range reqs {
			<-req.Finished()
			if took, want := time.Since(began), time.Duration(i+1)*takes; req.Err != nil || took != want {
				t.Errorf("request %d: %v after %v, want a response after %v", i, req.Err, took, want)
			}
		}
	})
}

// A request expires one Wait after the peer's last message. Later ones fail fast.
func TestSlowPeerFallsSilent(t *testing.T) {
	for _, talks := range []time.Duration{0, 2 * slowWait} {
		synctest.Test(t, func(t *testing.T) {
			f, heartbeat := newSlowPair(t, time.Second)
			if req := sendControl(f.peer, time.Second); req.Err != nil {
				t.Fatalf("control message: %v", req.Err)
			}
			time.Sleep(time.Second)
			heartbeat(talks, f.host.freeze)
			took, err := f.forward(extendableRequest())
			if !errors.Is(err, protocol.ErrPeerSilent) || took < max(talks, slowWait) || took > talks+slowWait+tick {
				t.Errorf("Send of a peer that talks for %v: %v after %v, want ErrPeerSilent %v later", talks, err, took, slowWait)
			}
			if took, err := f.forward(extendableRequest()); !errors.Is(err, protocol.ErrPeerSilent) || took > 0 {
				t.Errorf("next Send of a peer that talks for %v: %v after %v, want ErrPeerSilent immediately", talks, err, took)
			}
		})
	}
}

// Request.MaxWait caps timeout extensions, after which the stuck stream fails fast. Requests without it do
// not trigger that earlier.
func TestMaximumTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, heartbeat := newSlowPair(t, 3*time.Second)
		heartbeat(2*slowMaxWait, func() {})
		first := extendableRequest()
		began := time.Now()
		f.peer.Send(first)
		synctest.Wait()
		for range 3 {
			if took, err := f.forward(newRequest("k", slowWait)); !errors.Is(err, protocol.ErrPeerSilent) ||
				took < slowWait || took > slowWait+tick {
				t.Errorf("Send without Most: %v after %v, want ErrPeerSilent after %v", err, took, slowWait)
			}
		}
		<-first.Finished()
		if took := time.Since(began); !errors.Is(first.Err, protocol.ErrPeerSilent) || took < slowMaxWait || took > slowMaxWait+tick {
			t.Errorf("Send: %v after %v, want ErrPeerSilent after %v", first.Err, took, slowMaxWait)
		}
		if took, err := f.forward(extendableRequest()); !errors.Is(err, protocol.ErrPeerSilent) || took > 0 {
			t.Errorf("next Send: %v after %v, want ErrPeerSilent immediately", err, took)
		}
	})
}

func TestOverdueRequestIsSentToActivePeer(t *testing.T) {
	for heard, want := range map[instant]int{slowWait / 2: 1, 2 * slowWait: 0} {
		b := batch{entries: []entry{newEntry(extendableRequest(), moment{}, 1)}}
		if got := len(b.drop(moment{now: 2 * slowWait, wall: 2 * slowWait}, lastContact{at: heard})); got != want {
			t.Errorf("drop removes %[2]d requests if the peer sent something at %[1]v, want %[3]d", heard, got, want)
		}
	}
}
