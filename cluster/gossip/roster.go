package gossip

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// A roster tracks live and missing members by incarnation: one process lifetime, identified by ID
// and Boot. It is written under memberlist's lock, so its methods never block or call out.
type roster struct {
	self      string        // name of this node
	changed   chan struct{} // coalesces change notifications
	hasHidden chan struct{}

	mu        sync.Mutex
	alive     []*Member               // sorted by ID, and the newest incarnation of each ID first; guarded by mu
	missing   map[ring.Member]Missing // guarded by mu
	hidden    map[string]Member       // by name; see hideReplacedBy; guarded by mu
	changedAt time.Time               // last change of alive; guarded by mu
	sawPeer   bool                    // guarded by mu
}

func newRoster(self string) *roster {
	return &roster{
		self: self, changed: make(chan struct{}, 1), hasHidden: make(chan struct{}, 1),
		missing: map[ring.Member]Missing{}, hidden: map[string]Member{},
	}
}

// findIncarnation binary-searches r.alive. The caller holds mu.
func (r *roster) findIncarnation(id ring.Member, boot uint64) (i int, ok bool) {
	return slices.BinarySearchFunc(r.alive, id, func(m *Member, id ring.Member) int {
		return cmp.Or(cmp.Compare(m.ID, id), cmp.Compare(boot, m.Boot))
	})
}

// put adds or updates a live member.
func (r *roster) put(name string, m Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.putLocked(name, m)
}

func (r *roster) putLocked(name string, m Member) {
	delete(r.hidden, name)
	if i, ok := r.findIncarnation(m.ID, m.Boot); ok {
		beginsDrain := m.Draining && !r.alive[i].Draining
		r.alive[i] = &m
		if beginsDrain {
			r.hideReplacedBy(&m)
		}
	} else {
		r.alive = slices.Insert(r.alive, i, &m)
	}
	r.changedAt = time.Now()
	r.sawPeer = r.sawPeer || name != r.self
	delete(r.missing, m.ID)
	r.signalChange()
}

// hideReplacedBy hides m's earlier incarnations until they respond to a probe. memberlist may list a
// killed one for seconds, and it would become the member again when m leaves. m must have just shown
// that it is alive, because after a clock rollback the lower boot is the live one. The caller holds
// mu.
func (r *roster) hideReplacedBy(m *Member) {
	r.alive = slices.DeleteFunc(r.alive, func(old *Member) bool {
		name := nameOf(old.ID, old.Boot)
		if old.ID != m.ID || old.Boot >= m.Boot || name == r.self {
			return false
		}
		r.hidden[name] = *old
		wait.Signal(r.hasHidden)
		return true
	})
}

func (r *roster) hiddenIncarnations() []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.hidden))
}

// unhide has no effect if memberlist has dropped the incarnation meanwhile.
func (r *roster) unhide(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.hidden[name]; ok {
		r.putLocked(name, m)
	}
}

// probeHidden restores the hidden incarnations that are alive, until ctx ends.
func (g *Gossip) probeHidden(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.roster.hasHidden:
		}
		for runs := g.roster.hiddenIncarnations(); len(runs) > 0 && ctx.Err() == nil; runs = g.roster.hiddenIncarnations() {
			for _, m := range runs {
				if g.Probe(ctx, m) {
					g.roster.unhide(nameOf(m.ID, m.Boot))
				}
			}
			_ = clock.Sleep(ctx, g.config.ProbeInterval)
		}
	}
}

// drop removes a live member. memberlist does not distinguish leaving from dying, so the draining
// flag decides.
func (r *roster) drop(name string, now time.Time) {
	id, boot, err := parseName(name)
	if err != nil || name == r.self {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.hidden, name)
	i, ok := r.findIncarnation(id, boot)
	if !ok {
		return
	}
	m := *r.alive[i]
	r.alive, r.changedAt = slices.Delete(r.alive, i, i+1), now
	r.signalChange()
	if m.Draining || r.hasID(m.ID) {
		return
	}
	r.missing[m.ID] = Missing{m, now}
	if len(r.missing) > maxMissing {
		r.forgetOldest()
	}
}

func (r *roster) hasID(id ring.Member) bool {
	i, _ := r.findIncarnation(id, math.MaxUint64)
	return i < len(r.alive) && r.alive[i].ID == id
}

func (r *roster) forget(id ring.Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.missing, id)
}

func (r *roster) forgetOldest() {
	var oldest Missing
	for _, m := range r.missing {
		if oldest.ID == "" || m.Since.Before(oldest.Since) {
			oldest = m
		}
	}
	delete(r.missing, oldest.ID)
}

func (r *roster) signalChange() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *roster) view(now time.Time) View {
	r.mu.Lock()
	set, conflicts := newest(r.alive)
	var missing []Missing
	for id, m := range r.missing {
		if now.Sub(m.Since) > missingTTL {
			delete(r.missing, id)
			continue
		}
		missing = append(missing, m)
	}
	r.mu.Unlock()
	slices.SortFunc(missing, func(a, b Missing) int { return cmp.Compare(a.ID, b.ID) })
	return View{Members: set, Missing: missing, Conflicts: conflicts}
}

// addrs returns the live members' gossip addresses.
func (r *roster) addrs() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	addrs := make(map[string]bool, len(r.alive))
	for _, m := range r.alive {
		addrs[m.Gossip] = true
	}
	return addrs
}

// membersAt returns the live members that advertise either address.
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

func (r *roster) lastChange() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changedAt
}

func (r *roster) neverSawPeer() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.sawPeer
}

// Updates delivers a copy of View.Members once it is stable for Config.Settle, at most 500ms after
// the first change. The first set arrives when Run starts, and has only this node unless a Join was
// faster. A change of View.Conflicts resends the set. Slow receivers get only the newest. The
// channel is never closed.
func (g *Gossip) Updates() <-chan []Member { return g.updates }

// AllMembers returns the live and missing members, sorted by ID, without debouncing. It replaces any
// pending set in Updates with a fresh one.
func (g *Gossip) AllMembers() []Member {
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

// publishSet sends the member set to Updates if it changed.
func (g *Gossip) publishSet() {
	g.publishing.Lock()
	defer g.publishing.Unlock()
	now := g.View()
	if slices.Equal(now.Members, g.published.Members) && slices.Equal(now.Conflicts, g.published.Conflicts) {
		return
	}
	g.published = now
	g.dropUpdate()
	g.updates <- slices.Clone(now.Members) // the only sender, so it cannot block
}

func (g *Gossip) dropUpdate() {
	select {
	case <-g.updates:
	default:
	}
}

// waitSettled returns once nothing has changed for Config.Settle, or after maxSettle.
func (g *Gossip) waitSettled(ctx context.Context) {
	deadline, quiet := time.NewTimer(maxSettle), time.NewTimer(g.config.Settle)
	defer deadline.Stop()
	defer quiet.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-deadline.C:
			return
		case <-quiet.C:
			return
		case <-g.roster.changed:
			quiet.Reset(g.config.Settle)
		}
	}
}
