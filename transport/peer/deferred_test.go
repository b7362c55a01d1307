package peer

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// A deferrer defers each request whose key is "wait N" for N seconds. A response's Remaining is the
// request's cost.
type deferrer struct{ allowAll }

func (d deferrer) HandleOrDefer(from ring.Member, reqs []protocol.Request) ([]protocol.DeferredRequest, func(context.Context) []protocol.DeferredRequest) {
	d.Handle(from, reqs)
	var all []protocol.DeferredRequest
	bySecond := map[int][]protocol.DeferredRequest{}
	for i, req := range reqs {
		req.Checks[0].Decision.Remaining = req.Checks[0].Request.Cost
		if text, ok := strings.CutPrefix(req.Checks[0].Request.Key, "wait "); ok {
			req.Checks = slices.Clone(req.Checks)
			second, _ := strconv.Atoi(text)
			all = append(all, protocol.DeferredRequest{Index: i, Request: &req})
			bySecond[second] = append(bySecond[second], all[len(all)-1])
		}
	}
	second := 0
	return all, func(ctx context.Context) (done []protocol.DeferredRequest) {
		for len(bySecond) > 0 && done == nil {
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
				time.Sleep(time.Millisecond) // so that a caller that does not wait returns first
			}
			second++
			done = bySecond[second]
			delete(bySecond, second)
		}
		return done
	}
}

// sendKey sends a sync request with some checks of key, in its own batch if possible.
func (f *testPair) sendKey(key string, checks int) *protocol.Request {
	req := extendableRequest()
	req.Timeout, req.Checks[0].Request.Durability, req.Checks[0].Request.Key = syncTimeout, bucket.Sync, key
	req.Checks = slices.Repeat(req.Checks, checks)
	f.peer.Send(req)
	synctest.Wait()
	return req
}

// Deferred requests hold up no others, up to the bounds of both sides. All of them get their
// responses, and the lane then has its full capacity again.
func TestDeferredRequestsDoNotBlockTheirLane(t *testing.T) {
	for name, test := range map[string]struct{ batches, checks int }{
		"batches": {maxDeferredBatches, 1},
		"checks":  {maxDeferredChecks / 512, 512},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestPair(t, Config{}, deferrer{})
				<-f.sendKey("k", 1).Finished()
				for range 2 {
					var all []*protocol.Request
					for range test.batches {
						all = append(all, f.sendKey("wait 1", test.checks))
					}
					if req := f.sendKey("k", 1); len(req.Finished()) != 1 || req.Err != nil {
						t.Errorf("a request behind %d deferred batches has no immediate response (%v)", test.batches, req.Err)
					}
					all = append(all, f.sendKey("wait 1", 1), f.sendKey("k", 1))
					if len(all[len(all)-1].Finished()) != 0 {
						t.Error("a request was deferred beyond the bound")
					}
					for i, req := range all {
						if <-req.Finished(); req.Err != nil {
							t.Fatalf("request %d: %v", i, req.Err)
						}
					}
					synctest.Wait()
				}
			})
		})
	}
}

// A deferred request times out like any other, and its late response does not break the stream.
func TestDeferredRequestExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, deferrer{})
		began, req := time.Now(), f.sendKey("wait 7", 1)
		<-f.sendKey("k", 1).Finished()
		if <-req.Finished(); !errors.Is(req.Err, protocol.ErrPeerSilent) || time.Since(began) > syncTimeout+tick {
			t.Errorf("%v after %v, expected a timeout after %v", req.Err, time.Since(began), syncTimeout)
		}
		time.Sleep(3 * time.Second)
		if s := f.a.Stats(); s.Late != 1 || s.Opened != 1 {
			t.Errorf("%d late responses on %d streams, expected 1 on 1", s.Late, s.Opened)
		}
	})
}

// Neither side waits for the deferred responses of a broken stream.
func TestDeferredRequestEndsWithItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, deferrer{})
		began, req := time.Now(), f.sendKey("wait 3", 1)
		f.kill()
		if <-req.Finished(); !errors.Is(req.Err, protocol.ErrPeerLost) || req.Unsent || time.Since(began) >= time.Second {
			t.Errorf("%v after %v, unsent: %t, expected the immediate loss of a sent request", req.Err, time.Since(began), req.Unsent)
		}
		synctest.Wait()
		if f.b.count.streams.Load() == 0 && f.b.deferredChecks.Load() != 0 {
			t.Error("the handler is still called after its stream has ended")
		}
		time.Sleep(10 * time.Millisecond)
		if f.b.deferredChecks.Load() != 0 {
			t.Error("the server still waits for the response")
		}
		f.start(deferrer{})
		time.Sleep(2 * maxReconnectDelay)
		req = f.sendKey("wait 1", 1)
		if <-req.Finished(); req.Err != nil || f.peer.(*laneSet).links[protocol.LaneSync].hasInFlight() {
			t.Errorf("on the next stream: %v, expected a response and no batch left in flight", req.Err)
		}
	})
}

// Each response has the number of its request, also next to malformed ones, and consecutive
// responses share a frame.
func TestDeferredResponseFrames(t *testing.T) {
	withRawStream(t, deferrer{}, func(t *testing.T, _ *testPair, s rawStream) {
		batch := &peerpb.Frame{Seq: 1}
		for i, key := range []string{"wait 2", "k", "", "wait 1", "wait 1", "", "wait 1", "k", "wait 2"} {
			a := rawRequest(key)
			if a.Checks[0].Cost = int64(i + 1); key == "" {
				a.Checks = nil
			}
			batch.Asks = append(batch.Asks, a)
		}
		if err := errors.Join(s.Send(rawHello("x")), s.Send(batch)); err != nil {
			t.Fatal(err)
		}
		type frame struct {
			Seq, Deferred uint64
			Costs         []int64 // 0 for a malformed request
		}
		expected := []frame{
			{}, // the hello
			{Seq: 2, Costs: []int64{2, 0}},
			{Seq: 6, Costs: []int64{0}},
			{Seq: 8, Costs: []int64{8}},
			{Deferred: 1},
			{Seq: 4, Costs: []int64{4, 5}},
			{Seq: 7, Costs: []int64{7}},
			{Seq: 1, Costs: []int64{1}},
			{Seq: 9, Costs: []int64{9}},
		}
		got := make([]frame, len(expected))
		for i := range got {
			f, err := s.Recv()
			if err != nil {
				t.Fatal(err)
			}
			got[i].Seq, got[i].Deferred = f.Seq, f.Deferred
			for _, a := range f.Answers {
				got[i].Costs = append(got[i].Costs, append(a.Decisions, nil)[0].GetRemaining())
			}
		}
		if diff := cmp.Diff(expected, got); diff != "" {
			t.Errorf("frames (-expected +got):\n%s", diff)
		}
	})
}
