package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A take (OpTake) is a forwarded charge, and its hold ID lets OpRefund roll it back. OpCoreMessage carries
// the ownership protocol of package core: a Claim, numbered by Round, requests partitions, and a
// Reply lists what is known of them (Partitions) and the accepted handoffs (Taken).

// A fakeTransport serves peer requests from a test function.
type fakeTransport struct {
	respond       func(to ring.Member, req *protocol.Request) error
	onCoreMessage func(req *protocol.Request) // optional
	mu            sync.Mutex
	recipients    []ring.Member // guarded by mu
}

func (s *fakeTransport) Listen() (string, error) { return "127.0.0.1:1", nil }

func (s *fakeTransport) Serve(ctx context.Context, _ protocol.Hello, _ protocol.Handler) error {
	<-ctx.Done()
	return nil
}

func (s *fakeTransport) Handshake(context.Context, string) (protocol.Hello, error) {
	return protocol.Hello{}, protocol.ErrPeerLost
}
func (s *fakeTransport) Close() error                                { return nil }
func (s *fakeTransport) Peer(id ring.Member, _ string) protocol.Peer { return &fakePeer{s, id} }

type fakePeer struct {
	*fakeTransport
	id ring.Member
}

func (p *fakePeer) ResetBackoff() {}
func (p *fakePeer) Close()        {}

func (s *fakeTransport) requestCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.recipients)
}

func (p *fakePeer) Send(req *protocol.Request) {
	if req.Op == protocol.OpCoreMessage {
		if p.onCoreMessage != nil {
			p.onCoreMessage(req)
		}
		req.Done(ackCoreMessage(req))
		return
	}
	p.mu.Lock()
	p.recipients = append(p.recipients, p.id)
	p.mu.Unlock()
	req.Done(p.respond(p.id, req))
}

// scriptedNode returns node a of members a to e, and a request that it routes to b.
func scriptedNode(t *testing.T, respond func(to ring.Member, req *protocol.Request) error) (*Node, *fakeTransport, bucket.Request) {
	t.Helper()
	s := &fakeTransport{respond: respond}
	n, err := New(Config{Name: "a", Transport: s, MoveRate: 1 << 30, Ring: ring.Params{Partitions: 1024}})
	if err != nil {
		t.Fatal(err)
	}
	var all []gossip.Member
	for _, id := range []ring.Member{"a", "b", "c", "d", "e"} {
		all = append(all, gossip.Member{ID: id, Peer: string(id) + ":1", Gossip: string(id) + ":2"})
	}
	for _, set := range [][]gossip.Member{all[:1], all} { // a node that starts alone holds all partitions
		if err := n.membership.installView(members.Assessment{Members: set}); err != nil {
			t.Fatal(err)
		}
	}
	claimAll(t, n)
	l, err := bucket.ParseLimit("10/s")
	if err != nil {
		t.Fatal(err)
	}
	r := bucket.Request{Limit: l, Cost: 1, OnLost: bucket.Deny}
	for i := 0; ; i++ {
		r.Key = fmt.Sprintf("key/%d", i)
		if place, err := n.Locate(r.Key); err == nil && place.Holder == "b" {
			return n, s, r
		}
	}
}

// bareNode returns an unconfigured node.
func bareNode() *Node {
	n := &Node{peers: new(peers.Directory)}
	n.membership, n.readiness = membership{self: &n.self, peers: n.peers}, readiness{self: &n.self, peers: n.peers}
	return n
}

func limitOf(t testing.TB, s string) bucket.Limit {
	t.Helper()
	l, err := bucket.ParseLimit(s)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// ackCoreMessage responds as an empty member that accepts all handoffs.
func ackCoreMessage(req *protocol.Request) error {
	msg, err := new(core.Decoder).ReadMessage(req.Body)
	if err != nil {
		return err
	}
	r := core.Reply{Known: true}
	for _, p := range msg.Wanted {
		r.Partitions = append(r.Partitions, core.PartitionInfo{Partition: p})
	}
	for i := range msg.Parts {
		r.Taken = append(r.Taken, msg.Parts[i].Partition)
	}
	req.Response = protocol.Response{Status: protocol.Decided, Body: r.Append(nil)}
	return nil
}

// claimAll makes the other members claim their partitions, and waits until n has read all replies;
// a later one would undo a staged loss. It retries, because on a busy machine n may have fenced
// itself.
func claimAll(t testing.TB, n *Node) {
	t.Helper()
	table := n.peers.View().Table
	self, _ := table.Index(n.self.name)
	held := func() int { return driver.Read(n.driver, (*core.Core).Has) }
	const rounds = 1000
	for round := range uint64(rounds) {
		if round > 0 {
			n.driver.Step((*core.Core).Tick)
		}
		for i, id := range table.Members() {
			if id == n.self.name {
				continue
			}
			msg := &core.Message{Kind: core.Claim, Round: round + 1}
			for p := range ring.Partition(n.driver.Partitions()) {
				if table.TargetIndex(p) == i {
					msg.Wanted = append(msg.Wanted, p)
				}
			}
			n.driver.Step(func(c *core.Core, now bucket.Instant) { c.Receive(now, id, msg) })
		}
		n.guard.Wait()
		if held() <= table.Count(self) {
			return
		}
	}
	t.Fatalf("%d partitions are still here, want %d: is MoveRate too low?", held(), table.Count(self))
}

func respondAllowed(req *protocol.Request, by ring.Member) error {
	req.Response = protocol.Response{Status: protocol.Decided, Holder: by, Term: 3}
	for i := range req.Checks {
		req.Checks[i].Decision = bucket.Decision{Allowed: true, Remaining: 5}
	}
	return nil
}

// A check follows two redirects, then retries from the last known holder until it times out.
func TestRedirects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		next := map[ring.Member]ring.Member{"b": "c", "c": "d", "d": "e", "e": "b"}
		for _, tt := range []struct {
			holder   ring.Member
			requests int
			degraded bool
		}{
			{"b", 1, false}, {"c", 2, false}, {"d", 3, false}, {"e", 4, false}, {"nobody", 3, true},
		} {
			n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
				if req.Hop > maxRedirects {
					t.Errorf("hop %d, want at most %d", req.Hop, maxRedirects)
				}
				if to == tt.holder {
					return respondAllowed(req, to)
				}
				req.Response = protocol.Response{Status: protocol.NotHolder, Holder: next[to], Term: 9}
				return nil
			})
			d, err := n.Check(context.Background(), r)
			if err != nil || d.Degraded != tt.degraded || len(s.recipients) < tt.requests || !d.Degraded && len(s.recipients) > tt.requests {
				t.Errorf("holder %s: Check = %+v, %v after contacting %v, want degraded %v after %d requests",
					tt.holder, d, err, s.recipients, tt.degraded, tt.requests)
			}
			if !tt.degraded && d.Node != string(tt.holder) {
				t.Errorf("Check decided by %s, want %s", d.Node, tt.holder)
			}
		}
	})
}

func TestRedirectLoopFallsBackToRingTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		next := map[ring.Member]ring.Member{"c": "d", "d": "c"}
		n, s, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
			if to == "b" {
				return respondAllowed(req, to)
			}
			req.Response = protocol.Response{Status: protocol.NotHolder, Holder: next[to], Term: 9}
			return nil
		})
		place, err := n.Locate(r.Key)
		if err != nil {
			t.Fatal(err)
		}
		n.driver.Step(func(c *core.Core, _ bucket.Instant) { c.RecordRedirect(place.Partition, "c", 9) })
		d, err := n.Check(context.Background(), r)
		if want := []ring.Member{"c", "d", "b"}; err != nil || d.Degraded || !slices.Equal(s.recipients, want) {
			t.Errorf("Check = %+v, %v after contacting %v, want a response after contacting %v", d, err, s.recipients, want)
		}
		if place, err = n.Locate(r.Key); err != nil || place.Holder != "b" {
			t.Errorf("Where = %+v, %v, want holder b", place, err)
		}
	})
}

func TestUselessRedirectsTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, hint := range []ring.Member{"a", "b", "", "stranger"} {
			n, s, r := scriptedNode(t, func(_ ring.Member, req *protocol.Request) error {
				req.Response = protocol.Response{Status: protocol.NotHolder, Holder: hint}
				return nil
			})
			d, err := n.Check(context.Background(), r)
			if err != nil || !d.Degraded || d.Allowed || len(s.recipients) == 0 {
				t.Errorf("hint %q: Check = %+v, %v after contacting %v, want it denied and degraded", hint, d, err, s.recipients)
			}
		}
	})
}

// A take with an unknown outcome is retried under a hold ID, and refunded. An unsent one needs no refund.
func TestResentTakesAreRefunded(t *testing.T) {
	for _, isUnsent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var holds, refunded []uint64
			n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
				if req.Op == protocol.OpRefund {
					refunded = append(refunded, req.Hold)
					return respondAllowed(req, to)
				}
				if holds = append(holds, req.Hold); len(holds) == 4 {
					return respondAllowed(req, to)
				}
				req.Unsent = isUnsent
				return protocol.ErrPeerLost
			})
			if d, err := n.Check(context.Background(), r); err != nil || !d.Allowed || d.Degraded {
				t.Fatalf("Check = %+v, %v; want the holder's response", d, err)
			}
			sendRefunds(t, n)
			want := holds[1:3]
			if isUnsent {
				want = nil
			}
			if slices.Contains(holds[1:], 0) || !slices.Equal(refunded, want) {
				t.Errorf("unsent %v: takes with the holds %v, and refunds of %v, want %v", isUnsent, holds, refunded, want)
			}
		})
	}
}

func TestInvalidRequestIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s, r := scriptedNode(t, func(_ ring.Member, req *protocol.Request) error {
			req.Response = protocol.Response{Status: protocol.Invalid, Reason: "the moon is full"}
			return nil
		})
		if d, err := n.Check(context.Background(), r); !errors.Is(err, protocol.ErrInvalidRequest) || len(s.recipients) != 1 {
			t.Errorf("Check = %+v, %v after %d requests, want ErrAskInvalid after one", d, err, len(s.recipients))
		}
	})
}

func TestMalformedPeerRequestsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, nil)
		good := protocol.Check{Request: r}
		far := protocol.Check{Partition: 16384, Request: r}
		for _, checks := range [][]protocol.Check{nil, {far}, {good, far}, make([]protocol.Check, protocol.MaxChecks+1)} {
			reqs := []protocol.Request{{Op: protocol.OpTake, Checks: checks}}
			n.Handle("b", reqs)
			if got := reqs[0].Response; got.Status != protocol.Invalid || got.Reason == "" {
				t.Errorf("response to %d checks = %+v, want Invalid with a reason", len(checks), got)
			}
		}
		mine := protocol.Check{Request: r}
		for n.peers.View().Table.TargetIndex(mine.Partition) != 0 {
			mine.Partition++
		}
		requests := []protocol.Request{{Op: 99, Checks: []protocol.Check{mine}}}
		n.Handle("b", requests)
		if got := requests[0].Response; got.Status != protocol.Invalid {
			t.Errorf("response to operation 99 = %+v, want Invalid", got)
		}
	})
}

// A take that arrives after its refund is rejected, and refunds are idempotent.
func TestRefundBeforeTake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, nil)
		c := protocol.Check{Request: r}
		for n.peers.View().Table.TargetIndex(c.Partition) != 0 {
			c.Partition++
		}
		do := func(op protocol.Op, hold uint64) protocol.ResponseStatus {
			reqs := []protocol.Request{{Op: op, Hold: hold, Checks: []protocol.Check{c}}}
			n.Handle("b", reqs)
			return reqs[0].Response.Status
		}
		level := func() int64 {
			peek := c.Request
			peek.Cost = 0
			d, err := n.store.Take(0, int(c.Partition), &peek)
			if err != nil {
				t.Fatal(err)
			}
			return d.Remaining
		}
		do(protocol.OpRefund, 1)
		if do(protocol.OpTake, 1) != protocol.Invalid || level() != 10 {
			t.Errorf("take after its refund left %d, want it rejected and 10 left", level())
		}
		do(protocol.OpTake, 2)
		do(protocol.OpTake, 3)
		do(protocol.OpRefund, 2)
		do(protocol.OpRefund, 2)
		if level() != 9 {
			t.Errorf("two takes and one refund, twice, left %d, want 9", level())
		}
	})
}

func TestLocalCheckAllocatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, nil)
		for i := 0; ; i++ {
			r.Key = fmt.Sprintf("key/%d", i)
			if place, err := n.Locate(r.Key); err == nil && place.Holder == "a" {
				break
			}
		}
		ctx := context.Background()
		if got := testing.AllocsPerRun(1000, func() {
			if _, err := n.Check(ctx, r); err != nil {
				t.Fatal(err)
			}
		}); got != 0 {
			t.Errorf("Check of a key held here: %v allocations, want 0", got)
		}
	})
}

// Lost responses must not charge the cost twice.
func TestChargeRepeatsWithOneID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errs, charged := []error{protocol.ErrPeerLost, protocol.ErrPeerLost, protocol.ErrPeerSilent}, map[string]int64{}
		n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) (err error) {
			charged[req.Checks[0].Request.ID] = req.Checks[0].Request.Cost
			if len(errs) > 0 {
				err, errs = errs[0], errs[1:]
			}
			req.Response = protocol.Response{Status: protocol.Decided, Holder: to}
			return err
		})
		r.Cost = 30
		if err := n.Charge(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			for _, c := range n.fallback.shares.TakeCharges(maxCharges, func(ring.Partition) bool { return true }) {
				if n.charger.deliver(t.Context(), c) != nil {
					n.fallback.shares.PutBack(c)
				}
			}
		}
		if pending := n.fallback.shares.Pending(); len(charged) != 1 || charged[""] != 0 || len(errs)+pending > 0 {
			t.Errorf("charged %v with %d pending and %d failures left, want one ID and nothing left", charged, pending, len(errs))
		}
	})
}
