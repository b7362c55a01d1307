package gossip

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/ring"
)

// A roster records the living and the missing members. memberlist's callbacks write to it under memberlist's lock, so
// its methods neither block nor call out.
type roster struct {
	self    string        // name of this node
	changed chan struct{} // has an element if something has changed since the last receive

	mu        sync.Mutex
	alive     []*Member               // sorted by ID, and the newest run of each ID first; guarded by mu
	gone      map[ring.Member]Missing // guarded by mu
	changedAt time.Time               // when alive changed last; guarded by mu
	met       bool                    // another node has been alive at some time; guarded by mu
}

func newRoster(self string) *roster {
	return &roster{self: self, changed: make(chan struct{}, 1), gone: map[ring.Member]Missing{}}
}

// findRun returns the index in r.alive at which the given run is, or would be. The caller holds mu.
func (r *roster) findRun(id ring.Member, boot uint64) (i int, ok bool) {
	return slices.BinarySearchFunc(r.alive, id, func(m *Member, id ring.Member) int {
		return cmp.Or(cmp.Compare(m.ID, id), cmp.Compare(boot, m.Boot))
	})
}

// put records that a node is alive, or replaces its record.
func (r *roster) put(name string, m Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i, ok := r.findRun(m.ID, m.Boot); ok {
		r.alive[i] = &m
	} else {
		r.alive = slices.Insert(r.alive, i, &m)
	}
	r.changedAt = time.Now()
	r.met = r.met || name != r.self
	delete(r.gone, m.ID)
	r.signalChange()
}

// drop records that a node is not alive.
//
// memberlist does not report whether a node left or died. A node that leaves drains first.
func (r *roster) drop(name string, now time.Time) {
	id, boot, err := parseName(name)
	if err != nil || name == r.self {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	i, ok := r.findRun(id, boot)
	if !ok {
		return
	}
	m := *r.alive[i]
	r.alive, r.changedAt = slices.Delete(r.alive, i, i+1), now
	r.signalChange()
	if m.Draining || r.hasID(m.ID) {
		return
	}
	r.gone[m.ID] = Missing{m, now}
	if len(r.gone) > seenMost {
		r.forgetOldest()
	}
}

func (r *roster) hasID(id ring.Member) bool {
	i, _ := r.findRun(id, math.MaxUint64)
	return i < len(r.alive) && r.alive[i].ID == id
}

// forget removes id from the missing members.
func (r *roster) forget(id ring.Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.gone, id)
}

func (r *roster) forgetOldest() {
	var oldest Missing
	for _, m := range r.gone {
		if oldest.ID == "" || m.Since.Before(oldest.Since) {
			oldest = m
		}
	}
	delete(r.gone, oldest.ID)
}

// signalChange makes changed readable.
func (r *roster) signalChange() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// view returns the members and the missing ones as of now.
func (r *roster) view(now time.Time) View {
	r.mu.Lock()
	set, conflicts := newest(r.alive)
	var missing []Missing
	for id, m := range r.gone {
		if now.Sub(m.Since) > seenFor {
			delete(r.gone, id)
			continue
		}
		missing = append(missing, m)
	}
	r.mu.Unlock()
	slices.SortFunc(missing, func(a, b Missing) int { return cmp.Compare(a.ID, b.ID) })
	return View{Members: set, Missing: missing, Conflicts: conflicts}
}

// addrs returns the gossip addresses of the living members.
func (r *roster) addrs() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	addrs := make(map[string]bool, len(r.alive))
	for _, m := range r.alive {
		addrs[m.Gossip] = true
	}
	return addrs
}

// membersAt returns the living members that advertise the given gossip address or the given peer address.
func (r *roster) membersAt(gossip, peer string) (members []Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, m := range r.alive {
		if isNewest := i == 0 || r.alive[i-1].ID != m.ID; isNewest && (m.Gossip == gossip || m.Peer == peer) {
			members = append(members, *m)
		}
	}
	return members
}

// lastChange returns when a living member came, changed or went for the last time.
func (r *roster) lastChange() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changedAt
}

// metNobody reports whether no other node has ever been alive.
func (r *roster) metNobody() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.met
}

// Updates returns the channel of settled member sets, as in View.Members. A set is sent when nothing has changed for
// Config.Settle, or at the latest 500ms after the first change. The first set comes when Run starts. It contains only this node,
// unless a Join was quicker. A slow receiver gets only the newest set. The receiver owns the sets. The channel is never closed.
// If View.Conflicts changes, the set is sent again, even if it is the same.
func (g *Gossip) Updates() <-chan []Member { return g.updates }

// AllMet returns the living members and the missing ones, sorted by ID, without waiting for the set to settle. Updates drops
// a set that is older than the result, and sends the living members again.
func (g *Gossip) AllMet() []Member {
	g.publishing.Lock()
	defer g.publishing.Unlock()
	g.dropUpdate()
	g.published = View{}
	g.roster.signalChange()
	now := g.View()
	all := now.Members
	for _, m := range now.Missing {
		all = append(all, m.Member)
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// publishSets sends member sets that have settled to Updates.
func (g *Gossip) publishSets(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.roster.changed:
		}
		g.waitSettled(ctx)
		g.publishSet()
	}
}

// publishSet sends the present member set to Updates, if it has changed.
func (g *Gossip) publishSet() {
	g.publishing.Lock()
	defer g.publishing.Unlock()
	now := g.View()
	if slices.Equal(now.Members, g.published.Members) && slices.Equal(now.Conflicts, g.published.Conflicts) {
		return
	}
	g.published = now
	g.dropUpdate()
	g.updates <- slices.Clone(now.Members) // does not block: the channel is empty, and only this method sends
}

// dropUpdate removes the set that nobody has received, if there is one.
func (g *Gossip) dropUpdate() {
	select {
	case <-g.updates:
	default:
	}
}

// waitSettled returns once nothing has changed for Config.Settle, or after settleMost.
func (g *Gossip) waitSettled(ctx context.Context) {
	enough, still := time.NewTimer(settleMost), time.NewTimer(g.config.Settle)
	defer enough.Stop()
	defer still.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-enough.C:
			return
		case <-still.C:
			return
		case <-g.roster.changed:
			still.Reset(g.config.Settle)
		}
	}
}
