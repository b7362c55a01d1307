package peer

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A link batches requests to one peer. Request.Wait is the idle timeout, and Request.Hold the ID for
// rolling back a charge. OpCoreMessage is a control message, with a Body instead of checks.

func TestAllFieldsRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []protocol.Request
		decision := bucket.Decision{
			Allowed: true, Degraded: true, Source: bucket.FromLease, Remaining: 5,
			RetryAfter: bucket.Never, ResetAfter: 3 * time.Second, Delay: time.Millisecond,
		}
		f := newTestPair(t, Config{}, handler{respond: func(from ring.Member, reqs []protocol.Request) {
			if from != "a" {
				t.Errorf("sent by %q, want a", from)
			}
			got = append(got, cloneRequest(&reqs[0]))
			reqs[0].Response = protocol.Response{Holder: "b", Term: 9, Epoch: 77}
			reqs[0].Checks[0].Decision = decision
			reqs[0].Checks[1].Decision = bucket.Decision{Node: "c"}
		}})
		req := newRequest("k", time.Second)
		req.Epoch, req.Holder, req.Hop, req.Hold = 1<<63, "z", 2, 1<<40
		req.Checks[0].Request.OnLost, req.Checks[0].Request.Durability = bucket.Allow, bucket.Sync
		req.Checks = append(req.Checks, protocol.Check{Partition: 65535, Term: 8, Request: bucket.Request{
			Key: strings.Repeat("ü", 256), ID: "id", ColdStart: bucket.Empty,
			Limit: bucket.Limit{Burst: 1e9, Window: bucket.Month, Per: 30 * 24 * time.Hour, Zone: "Asia/Tokyo"},
		}})
		want := cloneRequest(req)
		if _, err := f.forward(req); err != nil {
			t.Fatalf("Send: %v", err)
		}
		if got[0].Wait <= 0 || got[0].Wait > time.Second {
			t.Errorf("the peer got the timeout %v, want at most 1s", got[0].Wait)
		}
		got[0].Wait = want.Wait
		if diff := cmp.Diff(got[0], want, ignoreDone, ignoreResponses); diff != "" {
			t.Errorf("the peer received (-got +want):\n%s", diff)
		}
		decision.Node = "b"
		wantDecisions := []bucket.Decision{decision, {Node: "c"}}
		if diff := cmp.Diff([]bucket.Decision{req.Checks[0].Decision, req.Checks[1].Decision}, wantDecisions); diff != "" {
			t.Errorf("decisions (-got +want):\n%s", diff)
		}
		if diff := cmp.Diff(req.Response, protocol.Response{Holder: "b", Term: 9, Epoch: 77}); diff != "" {
			t.Errorf("response (-got +want):\n%s", diff)
		}
	})
}

func TestErrorResponsesRoundTrip(t *testing.T) {
	for _, want := range []protocol.Response{
		{Status: protocol.NotHolder, Holder: "c", Term: 4, Epoch: 5},
		{Status: protocol.NotHolder, Holder: "b"},
		{Status: protocol.NotHolder},
		{Status: protocol.Invalid, Reason: "bad limit"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestPair(t, Config{}, handler{respond: func(_ ring.Member, reqs []protocol.Request) { reqs[0].Response = want }})
			req := newRequest("k", time.Second)
			if _, err := f.forward(req); err != nil {
				t.Fatalf("Send: %v", err)
			}
			if diff := cmp.Diff(req.Response, want); diff != "" {
				t.Errorf("response (-got +want):\n%s", diff)
			}
		})
	}
}

func TestRefundAndResetHaveNoDecisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		for _, op := range []protocol.Op{protocol.OpRefund, protocol.OpReset} {
			req := newRequest("k", time.Second)
			req.Op, req.Checks[0].Decision = op, bucket.Decision{Remaining: 42}
			if _, err := f.forward(req); err != nil {
				t.Fatalf("Send with op %d: %v", op, err)
			}
			if got := req.Checks[0].Decision.Remaining; got != 42 {
				t.Errorf("op %d: decision was overwritten: Remaining %d, want 42", op, got)
			}
		}
	})
}

func TestInvalidRequestIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		for name, spoil := range map[string]func(*protocol.Request){
			"no checks": func(req *protocol.Request) { req.Checks = nil },
			"too many":  func(req *protocol.Request) { req.Checks = make([]protocol.Check, protocol.MaxChecks+1) },
			"long key":  func(req *protocol.Request) { req.Checks[0].Request.Key = strings.Repeat("k", 513) },
			"long id":   func(req *protocol.Request) { req.Checks[0].Request.ID = strings.Repeat("k", 65) },
			"a body":    func(req *protocol.Request) { req.Body = []byte("b") },
			"no body":   func(req *protocol.Request) { req.Op, req.Checks = protocol.OpCoreMessage, nil },
			"both":      func(req *protocol.Request) { req.Op, req.Body = protocol.OpCoreMessage, []byte("b") },
			"long body": func(req *protocol.Request) {
				req.Op, req.Checks, req.Body = protocol.OpCoreMessage, nil, make([]byte, protocol.MaxBody+1)
			},
			"long zone": func(req *protocol.Request) { req.Checks[0].Request.Limit.Zone = strings.Repeat("k", 65) },
		} {
			req := newRequest("k", time.Second)
			spoil(req)
			if _, err := f.forward(req); !errors.Is(err, protocol.ErrInvalidRequest) {
				t.Errorf("Send with %s: %v, want ErrAskInvalid", name, err)
			}
		}
		request := newRequest("k", 0)
		if _, err := f.forward(request); !errors.Is(err, protocol.ErrPeerSilent) {
			t.Errorf("Send with Wait 0: %v, want ErrPeerSilent", err)
		}
		if got := f.a.Stats().Requests; got != 0 {
			t.Errorf("%d requests were sent, want none", got)
		}
	})
}

// Concurrent requests share messages. One CPU keeps the OS scheduler out of the result.
func TestBatching(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		var wg sync.WaitGroup
		for i := range 64 {
			wg.Go(func() {
				req := newRequest(fmt.Sprint(i), time.Second)
				for range 100 {
					if _, err := f.forward(req); err != nil {
						t.Errorf("Send: %v", err)
					}
				}
			})
		}
		wg.Wait()
		s := f.a.Stats()
		if s.Requests != 6400 || s.Batches > s.Requests/8 {
			t.Errorf("%d requests in %d messages, want 6400 in at most 800", s.Requests, s.Batches)
		}
	})
}

func TestBatchesFillToMaxBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var most atomic.Int64
		f := newTestPair(t, Config{MaxBatch: 1024}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
			n := 0
			for i := range reqs {
				n += len(reqs[i].Checks)
			}
			most.Store(max(most.Load(), int64(n)))
		}})
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				req := newRequest("k", time.Second)
				key := strings.Repeat("k", bucket.MaxKey)
				for range 255 {
					req.Checks = append(req.Checks, protocol.Check{Request: bucket.Request{Key: key}})
				}
				if _, err := f.forward(req); err != nil {
					t.Errorf("Send: %v", err)
				}
			})
		}
		wg.Wait()
		if got := most.Load(); got != 1024 {
			t.Errorf("the largest message had %d checks, want 1024", got)
		}
	})
}

func TestLargestRequestAndResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{respond: func(_ ring.Member, reqs []protocol.Request) {
			for i := range reqs[0].Checks {
				reqs[0].Checks[i].Decision = bucket.Decision{
					Allowed: true, Degraded: true, Source: bucket.FromDegraded, Remaining: 1 << 62, RetryAfter: bucket.Never,
					ResetAfter: bucket.Never, Delay: bucket.Never, Node: strings.Repeat("n", maxName),
				}
			}
		}})
		req := newRequest("k", time.Second)
		req.Checks = nil
		for range protocol.MaxChecks {
			req.Checks = append(req.Checks, protocol.Check{Partition: 65535, Term: 1 << 63, Request: bucket.Request{
				Key: strings.Repeat("k", bucket.MaxKey), ID: strings.Repeat("i", bucket.MaxID), Cost: bucket.MaxQuota,
				Limit: bucket.Limit{Tokens: -1, Per: -1, Burst: -1, Queue: -1, Window: bucket.Year, Zone: strings.Repeat("z", maxZone)},
			}})
		}
		if size, err := maxEncodedSize(req); err != nil || size > maxMessage {
			t.Fatalf("maxEncodedSize: %d bytes, %v, want at most %d", size, err, maxMessage)
		}
		if _, err := f.forward(req); err != nil {
			t.Errorf("Send: %v", err)
		}
	})
}

func TestFullQueueFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{MaxQueue: 10}, allowAll{})
		f.forward(newRequest("k", time.Second))
		f.host.freeze()
		busy := 0
		for range 10 + 1 + 5 { // low latency allows one batch in flight
			req := newRequest("k", time.Second)
			f.peer.Send(req)
			synctest.Wait()
			select {
			case <-req.Finished():
				busy++
				if !errors.Is(req.Err, protocol.ErrPeerBusy) || !req.Unsent {
					t.Errorf("Send with a full queue: %v, unsent %v, want ErrPeerBusy and true", req.Err, req.Unsent)
				}
			default:
			}
		}
		if busy != 5 {
			t.Errorf("%d requests found the queue full, want 5", busy)
		}
		if got := f.a.Stats().Peers[0].Queue; got != 10 {
			t.Errorf("Stats: %d requests are queued, want 10", got)
		}
		f.host.thaw()
	})
}

func TestIncompatiblePeerIsRejectedUntilFixed(t *testing.T) {
	for name, who := range map[string]ring.Member{"by the peer": "a", "by the sender": "b"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var fits atomic.Bool
				hello := func(h protocol.Hello) error {
					if h.ID == who && !fits.Load() {
						return errors.New("other ring parameters: 1024/64, expected 16384/512")
					}
					return nil
				}
				n := newNetwork()
				var sender *Transport
				for _, id := range []ring.Member{"a", "b"} {
					tr := mustNew(t, Config{Listener: n.listen(string(id), 1<<16), Dialer: n.dial})
					serve(t, tr, id, handler{hello: hello})
					defer tr.Close()
					if id == "a" {
						sender = tr
					}
				}
				checkRejected(t, sender.Peer("b", "b"), &fits)
			})
		})
	}
}

func checkRejected(t *testing.T, p protocol.Peer, fits *atomic.Bool) {
	t.Helper()
	f := &testPair{peer: p}
	for range 5 {
		_, err := f.forward(newRequest("k", time.Second))
		if !errors.Is(err, protocol.ErrPeerRefused) || !strings.Contains(err.Error(), "other ring parameters: 1024/64") {
			t.Errorf("Send: %v, want ErrPeerRefused with the reason", err)
		}
		time.Sleep(time.Second)
	}
	fits.Store(true)
	time.Sleep(2 * maxReconnectDelay)
	if _, err := f.forward(newRequest("k", time.Second)); err != nil {
		t.Errorf("Send once they are compatible: %v", err)
	}
}

func TestWrongNodeAtAddressIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.peer = f.a.Peer("c", "b")
		_, err := f.forward(newRequest("k", time.Second))
		if !errors.Is(err, protocol.ErrPeerRefused) || !strings.Contains(err.Error(), `now belongs to "b"`) {
			t.Errorf("Send of c at b's address: %v, want ErrPeerRefused", err)
		}
	})
}

func TestCloseFailsRequests(t *testing.T) {
	for name, test := range map[string]struct {
		close func(*testPair)
		want  error
	}{
		"peer":      {func(f *testPair) { f.peer.Close() }, protocol.ErrPeerLost},
		"transport": {func(f *testPair) { f.a.Close() }, protocol.ErrPeerShutdown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestPair(t, Config{}, allowAll{})
				f.forward(newRequest("k", time.Second))
				f.host.freeze()
				req := newRequest("k", time.Minute)
				f.peer.Send(req)
				synctest.Wait()
				test.close(f)
				<-req.Finished()
				if !errors.Is(req.Err, test.want) {
					t.Errorf("open request: %v, want %v", req.Err, test.want)
				}
				for _, p := range []protocol.Peer{f.peer, f.a.Peer("b", "b")} {
					f.peer = p
					if _, err := f.forward(newRequest("k", time.Second)); name == "transport" && !errors.Is(err, test.want) {
						t.Errorf("later request: %v, want %v", err, test.want)
					}
					p.Close()
					p.Close()
				}
			})
		})
	}
}

func TestRequestWaitsForServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		tr := mustNew(t, Config{Listener: f.net.listen("c", 1<<16), Dialer: f.net.dial})
		defer tr.Close()
		f.peer = tr.Peer("b", "b")
		req := newRequest("k", time.Second)
		f.peer.Send(req)
		synctest.Wait()
		serve(t, tr, "c", allowAll{})
		<-req.Finished()
		if req.Err != nil {
			t.Errorf("Send: %v", req.Err)
		}
	})
}

func cloneRequest(req *protocol.Request) protocol.Request {
	b := *req
	b.Holder = ring.Member(strings.Clone(string(req.Holder)))
	b.Checks = append([]protocol.Check(nil), req.Checks...)
	for i := range b.Checks {
		r := &b.Checks[i].Request
		r.Key, r.ID, r.Limit.Zone = strings.Clone(r.Key), strings.Clone(r.ID), strings.Clone(r.Limit.Zone)
	}
	return b
}

var (
	ignoreDone      = cmpopts.IgnoreUnexported(protocol.Request{})
	ignoreResponses = cmp.FilterPath(func(p cmp.Path) bool {
		return p.Last().String() == ".Response" || p.Last().String() == ".Decision"
	}, cmp.Ignore())
)
