package peer

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A control message is a peer request with an opaque Body instead of checks. It uses a
// separate stream (lane), marked IsControl in LinkStats. Config.MaxTold bounds its queue in bytes.

func newControl(body []byte, wait time.Duration) *protocol.Request {
	req := protocol.NewRequest()
	req.Op, req.Body, req.Wait = protocol.OpCoreMessage, body, wait
	return req
}

// echo returns the Body of each control message (OpCoreMessage).
var echo = handler{respond: func(_ ring.Member, reqs []protocol.Request) {
	for i := range reqs {
		reqs[i].Response.Body = bytes.Clone(reqs[i].Body)
	}
}}

// bodyOf returns n bytes that are different for each seed.
func bodyOf(seed, n int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%d,", seed), n)[:n] }

// Responses must not alias buffers that later messages reuse.
func TestControlMessagesRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, echo)
		var sent []*protocol.Request
		for _, n := range []int{1, 127, 128, 5000, protocol.MaxBody, protocol.MaxBody, protocol.MaxBody, protocol.MaxBody, protocol.MaxBody, 7} {
			sent = append(sent, newControl(bodyOf(len(sent), n), time.Second))
		}
		for range 3 {
			for _, req := range sent {
				f.peer.Send(req)
			}
			for i, req := range sent {
				<-req.Finished()
				if req.Err != nil {
					t.Fatalf("control message %d: %v", i, req.Err)
				}
			}
		}
		for i, req := range sent {
			if want := bodyOf(i, len(req.Body)); !bytes.Equal(req.Response.Body, want) || req.Response.Holder != "b" {
				t.Errorf("control message %d: %s responds with %d bytes, want b with the %d that it received",
					i, req.Response.Holder, len(req.Response.Body), len(want))
			}
		}
	})
}

func TestInvalidResponseBodyKeepsStreamOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
			reqs[0].Response.Body = make([]byte, protocol.MaxBody+1)
		}})
		for what, req := range map[string]*protocol.Request{"check": newRequest("k", time.Second), "tell": newControl([]byte("b"), time.Second)} {
			_, err := f.forward(req)
			if err != nil || req.Response.Status != protocol.Invalid || req.Response.Reason == "" || req.Response.Body != nil {
				t.Errorf("%s: %v, %+v, want Invalid with a reason", what, err, req.Response)
			}
		}
		if s := f.a.Stats(); s.Opened != 2 {
			t.Errorf("%d streams were opened, want 2: one for checks, one for bodies", s.Opened)
		}
	})
}

func TestChecksBypassBlockedControlQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		f := newTestPair(t, Config{MaxTold: 4 << 20}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
			if reqs[0].Op == protocol.OpCoreMessage {
				<-stuck
			}
		}})
		sent := make([]*protocol.Request, 40)
		for i := range sent {
			sent[i] = newControl(bodyOf(i, protocol.MaxBody), time.Second)
			f.peer.Send(sent[i])
		}
		synctest.Wait()
		if took, err := f.forward(newRequest("k", time.Second)); err != nil || took > 0 {
			t.Errorf("a check took %v, %v; want none of the bubble's time", took, err)
		}
		close(stuck)
		busy := 0
		for _, req := range sent {
			<-req.Finished()
			switch {
			case errors.Is(req.Err, protocol.ErrPeerBusy):
				busy++
			case req.Err != nil:
				t.Errorf("control message: %v", req.Err)
			}
		}
		if busy == 0 || busy > 40-15 { // with its overhead, a body takes a little more than a sixteenth of the queue
			t.Errorf("%d of 40 control messages found the queue full, want those beyond 4 MiB and what was sent", busy)
		}
		want := []LinkStats{
			{ID: "b", Addr: "b", State: "open"}, {ID: "b", Addr: "b", Lane: protocol.LaneHeartbeats, IsControl: true, State: "open"},
		}
		stats := f.a.Stats()
		if diff := cmp.Diff(stats.Peers, want, cmpopts.IgnoreFields(LinkStats{}, "RoundTrips", "Batches")); diff != "" {
			t.Errorf("links (-got +want):\n%s", diff)
		}
		var batches, trips uint64
		var asks float64
		for _, l := range stats.Peers {
			batches, trips, asks = batches+l.Batches.Count(), trips+l.RoundTrips.Count(), asks+l.Batches.Sum
		}
		if batches != stats.Batches || trips != batches || asks != float64(stats.Requests) {
			t.Errorf("links count %d batches with %v requests and %d round trips, want %d, %d and as many",
				batches, asks, trips, stats.Batches, stats.Requests)
		}
		if stats.Full != uint64(busy) || stats.MaxQueue == 0 {
			t.Errorf("%d requests found a full queue by Stats, and %d by their errors", stats.Full, busy)
		}
	})
}

func TestControlMessagesFailLikeChecks(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*testPair)
		want error
	}{
		"killed": {func(f *testPair) { f.host.closeConns(); f.kill() }, protocol.ErrPeerLost},
		"frozen": {func(f *testPair) { f.host.freeze() }, protocol.ErrPeerSilent},
		"closed": {func(f *testPair) { f.peer.Close() }, protocol.ErrPeerLost},
		"shut":   {func(f *testPair) { f.a.Close() }, protocol.ErrPeerShutdown},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestPair(t, Config{}, echo)
			if _, err := f.forward(newControl([]byte("b"), time.Second)); err != nil {
				t.Fatalf("control message: %v", err)
			}
			var running sync.WaitGroup
			for range 8 {
				running.Go(func() {
					for range 3 {
						req := newControl(bodyOf(1, protocol.MaxBody), 100*time.Millisecond)
						if took, err := f.forward(req); err != nil && (!errors.Is(err, c.want) || took > 110*time.Millisecond) {
							t.Errorf("%s: control message ended after %v with %v, want %v", name, took, err, c.want)
						}
					}
				})
			}
			c.do(f)
			running.Wait()
			request := newControl([]byte("b"), 100*time.Millisecond)
			if _, err := f.forward(request); !errors.Is(err, c.want) {
				t.Errorf("%s: control message ended with %v, want %v", name, err, c.want)
			}
		})
	}
}
