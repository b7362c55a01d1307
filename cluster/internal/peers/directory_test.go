package peers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A recordingTransport keeps the connections that it has opened.
type recordingTransport struct {
	protocol.Transport
	conns []*recordedConn
}

type recordedConn struct {
	protocol.Peer
	closes int
}

func (c *recordedConn) Close() { c.closes++ }

func (r *recordingTransport) Peer(ring.Member, string) protocol.Peer {
	r.conns = append(r.conns, new(recordedConn))
	return r.conns[len(r.conns)-1]
}

// A testDirectory is the Directory of member a.
type testDirectory struct {
	*Directory
	t         *testing.T
	transport recordingTransport
	now       bucket.Instant
}

func newTestDirectory(t *testing.T) *testDirectory {
	d := &testDirectory{t: t}
	var err error
	d.Directory, err = New(Config{
		Self: "a", Ring: ring.Params{Partitions: 64, VirtualNodes: 8}, Transport: &d.transport, Now: func() bucket.Instant { return d.now },
		OnConnect: func(*gossip.Member) {}, OnError: func(*gossip.Member, error) {}, OnResponse: func(*gossip.Member) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	d.SetView(new(View))
	return d
}

func (d *testDirectory) update(down ring.Member, members ...gossip.Member) *View {
	v, err := d.NewView(d.View(), members, down)
	if err != nil {
		d.t.Fatal(err)
	}
	d.View().ChangesTo(v).CloseUnused()
	d.SetView(v)
	return v
}

func randomMembers(rng *rand.Rand) []gossip.Member {
	members := []gossip.Member{{ID: "a"}}
	for _, id := range []ring.Member{"b", "c", "d", "e", "f"} {
		if rng.IntN(4) > 0 {
			members = append(members, gossip.Member{
				ID: id, Boot: rng.Uint64N(2), Peer: fmt.Sprint(id, rng.IntN(2)), Draining: rng.IntN(4) == 0, Gateway: rng.IntN(4) == 0,
			})
		}
	}
	return members
}

// A member keeps its connection and its health until its process or address changes. Every other
// connection is closed exactly once.
func TestConnectionsFollowProcesses(t *testing.T) {
	d, rng := newTestDirectory(t), rand.New(rand.NewPCG(1, 0))
	for step := range 200 {
		d.now++
		old := d.View()
		v := d.update("", randomMembers(rng)...)
		for _, m := range v.Members[1:] {
			was := old.Member(m.ID)
			if was == nil || was.Boot != m.Boot || was.Peer != m.Peer {
				if !m.IsHealthyPeer() || was != nil && m.Conn == was.Conn {
					t.Fatalf("step %d: the new process of %s inherits the old one's state", step, m.ID)
				}
			} else if m.Conn != was.Conn || m.LostSince(d.now) != was.LostSince(d.now) ||
				m.LastOutageStart() != was.LastOutageStart() || m.LostIn() != was.LostIn() {
				t.Fatalf("step %d: %s has lost its connection or health", step, m.ID)
			}
			d.RecordHealth(m, &protocol.Request{Err: []error{nil, protocol.ErrPeerLost}[rng.IntN(2)]})
		}
		for _, c := range d.transport.conns {
			if isUsed := slices.ContainsFunc(v.Members, func(m *Member) bool { return m.Conn == c }); isUsed != (c.closes == 0) || c.closes > 1 {
				t.Fatalf("step %d: a connection (in use: %v) was closed %d times", step, isUsed, c.closes)
			}
		}
	}
}

// The ring has the staying holders. One steps down only if two remain, so that every partition
// keeps an heir, which is another member of the ring.
func TestRingAndHeirs(t *testing.T) {
	d, rng := newTestDirectory(t), rand.New(rand.NewPCG(1, 0))
	for range 200 {
		v := d.update("b", randomMembers(rng)...)
		var want []ring.Member
		for _, m := range v.Gossiped {
			if !m.Gateway && !m.Draining {
				want = append(want, m.ID)
			}
		}
		if len(want) > 2 {
			want = slices.DeleteFunc(want, func(id ring.Member) bool { return id == "b" })
		}
		if !slices.Equal(v.Table.Members(), want) || (v.SteppedDown() == "b") == slices.Contains(want, "b") {
			t.Fatalf("ring %v, stepped down %q; want the ring %v", v.Table.Members(), v.SteppedDown(), want)
		}
		for p := range ring.Partition(64) {
			heir, err := v.HeirOf(p)
			target := v.Table.Target(p)
			if err != nil || heir == target || slices.Contains(want, heir) != (len(want) > 1) ||
				target == "a" && heir != "" && heir != v.Heirs.Target(p) {
				t.Fatalf("ring %v: partition %d of %s has the heir %q (%v)", want, p, target, heir, err)
			}
		}
	}
}

// An outage lasts from the first failure until the next response, which wakes waiting requests.
func TestOutageBeginsAtFirstFailure(t *testing.T) {
	d := newTestDirectory(t)
	b := d.update("", gossip.Member{ID: "a"}, gossip.Member{ID: "b"}).Member("b")
	for _, began := range []bucket.Instant{0, 100} {
		for d.now = began; d.now < began+3; d.now++ {
			d.OnError(b, protocol.ErrPeerLost)
			if b.IsHealthyPeer() || b.LostSince(d.now) != began || d.LastSilence() != d.now {
				t.Errorf("at %d: lost since %d, last failure at %d", d.now, b.LostSince(d.now), d.LastSilence())
			}
		}
		woken := d.Waiters().Next()
		b.OnResponse()
		if !b.IsHealthyPeer() || b.LastOutageStart() != began {
			t.Errorf("after a response: silent %v, outage began at %d, want %d", b.IsSilent(), b.LastOutageStart(), began)
		}
		select {
		case <-woken:
		default:
			t.Error("a response woke no waiter")
		}
	}
}

// A failed request may be sent elsewhere only if its member has exited or left.
func TestClassifyFailures(t *testing.T) {
	d, a, stays, leaves := newTestDirectory(t), gossip.Member{ID: "a"}, gossip.Member{ID: "b"}, gossip.Member{ID: "c", Draining: true}
	old := d.update("", a, stays, leaves, gossip.Member{ID: "restarts"}, gossip.Member{ID: "vanishes"})
	d.update("", a, stays, leaves, gossip.Member{ID: "restarts", Boot: 1})
	for _, m := range old.Members[1:] {
		ifLost := Gone
		if m.ID == stays.ID {
			ifLost = NoResponse
		}
		for err, want := range map[error]Reply{
			protocol.ErrPeerLost: ifLost, syscall.ECONNREFUSED: Gone, protocol.ErrInvalidRequest: Malformed, context.DeadlineExceeded: NoResponse,
		} {
			if got := d.Classify(m, &protocol.Request{Err: fmt.Errorf("send: %w", err)}); got != want {
				t.Errorf("%s, %v: got %d, want %d", m.ID, err, got, want)
			}
		}
	}
}

func TestClassifyResponses(t *testing.T) {
	for want, resp := range map[Reply]protocol.Response{
		Decided: {Status: protocol.Decided}, NotHolder: {Status: protocol.NotHolder}, Rejected: {Status: protocol.Invalid},
	} {
		if got := newTestDirectory(t).Classify(nil, &protocol.Request{Response: resp}); got != want {
			t.Errorf("status %v: got %d, want %d", resp.Status, got, want)
		}
	}
}

// Only another member that stays can take over, and a gateway only if it is a candidate.
func TestWhoCanTakeOver(t *testing.T) {
	for _, role := range []string{"holder", "candidate", "gateway"} {
		for _, stays := range []bool{false, true} {
			b := gossip.Member{ID: "b", Gateway: role != "holder", Draining: !stays, Candidate: role == "candidate"}
			v := newTestDirectory(t).update("", gossip.Member{ID: "a"}, b)
			if v.HasCandidate() != (stays && role == "candidate") || v.HasOtherHolder() != (stays && role != "gateway") {
				t.Errorf("%s (stays: %v): HasCandidate %v, HasOtherHolder %v", role, stays, v.HasCandidate(), v.HasOtherHolder())
			}
		}
	}
}

// Each step of a member's life is logged once, and only joins leave the old view intact.
func TestChanges(t *testing.T) {
	d, a := newTestDirectory(t), gossip.Member{ID: "a"}
	d.update("", a)
	for _, step := range []struct {
		b    []gossip.Member
		want string
	}{
		{[]gossip.Member{{ID: "b", Gateway: true}}, "[joined [b]]"},
		{[]gossip.Member{{ID: "b", Gateway: true, Policy: 1}}, "[]"},
		{[]gossip.Member{{ID: "b"}}, "[holding [b]]"},
		{[]gossip.Member{{ID: "b", Boot: 1}}, "[restarted [b]]"},
		{nil, "[lost [b]]"},
		{[]gossip.Member{{ID: "b"}}, "[joined [b]]"},
		{[]gossip.Member{{ID: "b", Draining: true}}, "[leaving [b]]"},
		{[]gossip.Member{{ID: "b", Draining: true, Finishing: true}}, "[]"},
		{nil, "[left [b]]"},
	} {
		old := d.View()
		v := d.update("", append([]gossip.Member{a}, step.b...)...)
		if got := fmt.Sprint(old.ChangesTo(v).LogAttrs()); got != step.want || old.IsPartOf(v.Gossiped) != (got == "[joined [b]]") {
			t.Errorf("logged %s, want %s; IsPartOf: %v", got, step.want, old.IsPartOf(v.Gossiped))
		}
	}
}
