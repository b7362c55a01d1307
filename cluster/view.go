package cluster

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// A view is the membership at one time, with the table of the partitions that each member should hold. A view never changes. When
// the membership changes, there is a new view.
type view struct {
	table    *ring.Table                 // the ring of the holders that should have partitions
	seats    map[ring.Member]ring.Member // the seat of each member of table
	down     ring.Member                 // the holder that has stepped down, or ""
	heirs    *ring.Table                 // the ring of this node's heirs; nil if it has none
	members  []*member                   // all living members, in order of their ids
	gossiped []gossip.Member             // the same as gossip describes them; comparing two of these lists follows no pointers
	holding  []*member                   // those of members that are not gateways
	self     int                         // index of this node in members
	since    bucket.Instant              // when this node made it
}

// A member is a node that this one can ask. The value stays in use while that node keeps its boot and addresses.
type member struct {
	gossip.Member
	peer      Peer // nil for this node itself
	driver    *driver
	abandoned atomic.Int64 // counts the takes that shares have admitted and that the member may still answer
	backFrom  atomic.Int64 // the Instant at which the member's last silence began; set when it answers again
	lost      atomic.Int64 // the Instant since which the member has not answered, plus 1; 0 while it answers

	lostIn atomic.Pointer[ring.Table] // the ring at the time at which the member fell silent
}

// member returns the member with the given id, or nil if there is none.
func (v *view) member(id ring.Member) *member {
	i := v.index(id)
	if i < 0 {
		return nil
	}
	return v.members[i]
}

// index returns the index of the member with the given id, or -1 if there is none.
func (v *view) index(id ring.Member) int {
	i, ok := slices.BinarySearchFunc(v.members, id, func(m *member, id ring.Member) int { return cmp.Compare(m.ID, id) })
	if !ok {
		return -1
	}
	return i
}

// add appends m, whose ID is larger than those of the other members, while v is being made.
func (v *view) add(m *member, is *gossip.Member) {
	v.members, v.gossiped = append(v.members, m), append(v.gossiped, *is)
	if !is.Gateway {
		v.holding = append(v.holding, m)
	}
}

// holders returns the members that may hold partitions. The caller owns the result.
func (v *view) holders() []*member { return slices.Clone(v.holding) }

// longestLag returns the longest time that the transport allows a member for round trips, or 0 if it does not measure them. v may
// be nil.
func (v *view) longestLag() (longest time.Duration) {
	if v == nil {
		return 0
	}
	for _, m := range v.members {
		if p, ok := m.peer.(interface{ Lag() time.Duration }); ok {
			longest = max(longest, p.Lag())
		}
	}
	return longest
}

// hasAll reports whether all the given members are in v.
func (v *view) hasAll(members []gossip.Member) bool {
	return !slices.ContainsFunc(members, func(m gossip.Member) bool { return v.member(m.ID) == nil })
}

// forCore returns v in the form that a core takes.
func (v *view) forCore() core.View {
	w := core.View{Table: v.table, Heirs: v.heirs, Members: make([]core.Member, len(v.gossiped))}
	for i := range v.gossiped {
		m := &v.gossiped[i]
		w.Finishing = w.Finishing || i == v.self && m.Finishing
		w.Members[i] = core.Member{ID: m.ID, Boot: m.Boot, Draining: m.Draining, Gateway: m.Gateway, Legacy: m.Protocol < 7, Unnumbered: !m.VoterSets}
	}
	return w
}

// isHealthyPeer reports whether m is another node that has answered its last ask. m may be nil.
func (m *member) isHealthyPeer() bool { return m != nil && m.peer != nil && m.lost.Load() == 0 }

// onAnswer records that m answered.
func (m *member) onAnswer() {
	if m.lost.Load() == 0 {
		return
	}
	if since := m.lost.Swap(0); since != 0 {
		m.backFrom.Store(since - 1)
		m.driver.detector.OnAnswer(&m.Member)
		signal(m.driver.chargeNow)
		m.driver.waiters.wake()
	}
}

// lostSince returns the Instant since which m has not answered. If m answers, it returns now.
func (m *member) lostSince(now bucket.Instant) bucket.Instant {
	if at := m.lost.Load(); at != 0 {
		return bucket.Instant(at - 1)
	}
	return now
}

// speaks reports whether m and this node both speak that version of the protocol. A node sends a newer operation only to members
// whose version has it, because others would call it invalid.
func (m *member) speaks(version uint32) bool { return min(m.Protocol, Protocol) >= version }

// rings computes the ring tables of views. With few members, each takes half a millisecond. It is safe for concurrent use.
type rings struct {
	mu      sync.Mutex
	builder *ring.Builder // guarded by mu
}

// table returns the ring table of the members with the given seats.
func (r *rings) table(seats map[ring.Member]ring.Member) (*ring.Table, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.builder.SeatedTable(seats)
}
