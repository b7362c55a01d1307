package gossip

import (
	"cmp"
	"context"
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

	mu    sync.Mutex
	alive map[string]Member       // by name; guarded by mu
	gone  map[ring.Member]Missing // guarded by mu
	met   bool                    // another node has been alive at some time; guarded by mu
}

func newRoster(self string) *roster {
	return &roster{
		self: self, changed: make(chan struct{}, 1),
		alive: map[string]Member{}, gone: map[ring.Member]Missing{},
	}
}

// put records that a node is alive, or replaces its record.
func (r *roster) put(name string, m Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.alive[name] = m
	r.met = r.met || name != r.self
	delete(r.gone, m.ID)
	r.signalChange()
}

// drop records that a node is not alive.
//
// memberlist does not report whether a node left or died. A node that leaves drains first.
func (r *roster) drop(name string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m, ok := r.alive[name]
	if !ok || name == r.self {
		return
	}
	delete(r.alive, name)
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
	for _, m := range r.alive {
		if m.ID == id {
			return true
		}
	}
	return false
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
	members := make([]Member, 0, len(r.alive))
	for _, m := range r.alive {
		members = append(members, m)
	}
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
	set, conflicts := newest(members)
	return View{Members: set, Missing: missing, Conflicts: conflicts}
}

// hasAddr reports whether a living member has the given gossip address.
func (r *roster) hasAddr(addr string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range r.alive {
		if m.Gossip == addr {
			return true
		}
	}
	return false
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
