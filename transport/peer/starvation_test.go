package peer

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// stallDuringRequest simulates a stall of node a while it waits for a response.
func (f *testPair) stallDuringRequest(ahead *atomic.Int64, stall time.Duration) {
	f.t.Helper()
	time.AfterFunc(checkInterval/2, func() { ahead.Add(int64(stall)) })
	if _, err := f.forward(extendableRequest()); err != nil {
		f.t.Fatalf("Send: %v", err)
	}
	synctest.Wait()
}

// Only repeated stalls make a process pad its frames, which peers still understand.
func TestStarvationBeginsAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newSlowPair(t, 2*checkInterval)
		ahead := f.skipClock()
		for i, step := range []struct {
			idle, stall time.Duration
			isStarved   bool
		}{
			{0, 0, false},
			{0, 200 * time.Millisecond, false},
			{starvedFor, 200 * time.Millisecond, false},
			{0, 100 * time.Millisecond, true},
			{starvedFor / 2, 0, true},
			{starvedFor / 2, 0, false},
		} {
			time.Sleep(step.idle)
			f.stallDuringRequest(ahead, step.stall)
			if size := len(f.a.alarm.starvation.pad(appendSeq(nil, 1))); size >= minPromptFrame != step.isStarved {
				t.Errorf("step %d: a small frame has %d bytes, want it padded: %v", i, size, step.isStarved)
			}
		}
	})
}

// A handshake between busy processes can take longer than helloTimeout.
func TestStarvedNodeWaitsLongerForHello(t *testing.T) {
	for wait, want := range map[time.Duration]error{0: protocol.ErrPeerSilent, time.Second: nil} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestPair(t, Config{}, handler{hello: func(protocol.Hello) error {
				time.Sleep(2 * helloTimeout)
				return nil
			}})
			f.a.alarm.starvation.wait.Store(int64(wait))
			if _, err := f.a.Probe(t.Context(), protocol.Endpoint{ID: "b", Addr: "b"}, protocol.Endpoint{}); !errors.Is(err, want) {
				t.Errorf("with a run queue of %v: Probe = %v, want %v", wait, err, want)
			}
		})
	}
}
