package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/election"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A membership makes a view of the members that gossip reports, and connects to them.
type membership struct {
	self      *self
	guard     *crash.Guard
	peers     *peers.Directory
	driver    *driver.Driver
	forwarder *forwarder
	detector  *members.Detector

	joiner    *members.Joiner
	election  *election.Election
	isAllHeld bool // the core knows that each partition has had a holder; only watchMembers uses it
}

// greetWait is how long a node may take to respond to Transport.Greet.
const greetWait = members.GreetWait

// watchMembers makes a new view of each set of members on which gossip settles, until ctx ends.
//
// A settled set may be older than the join, or lack members that have fallen silent since. With
// such a first view the node would consider itself the whole cluster, and all buckets lost. So the
// first view has all members that the node has met.
func (m *membership) watchMembers(ctx context.Context, g *gossip.Gossip) error {
	defer m.closePeers()
	var members []gossip.Member
	var delay switchTimer
	joined := m.joiner.Joined()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-joined:
			joined = nil // from here on the node may have a view
		case members = <-g.Updates():
		case <-m.detector.Changed():
		case <-m.election.Due():
		case <-m.driver.StepDownChanged():
		case <-delay.fired:
			delay.hasFired = true
		case <-m.self.pulse.next(): // a node with the same name may have started, or may respond again
			if err := m.resolveNameConflict(ctx, g.View().Conflicts); err != nil {
				return err
			}
			if err := m.checkOlder(g); err != nil && (joined == nil || m.joiner.Err() != nil) { // the first attempt to join has ended
				return err
			}
			m.election.Review(g, m.peers.Followed())
			continue
		}
		if err := m.resolveNameConflict(ctx, g.View().Conflicts); err != nil {
			return err
		}
		if joined != nil && m.joiner.IsFound(ctx, g, members) {
			m.joiner.SetJoined()
			joined = nil
		}
		if joined != nil || len(members) == 0 {
			continue
		}
		if err := m.checkOlder(g); err != nil {
			return err
		}
		if m.peers.View() == nil {
			members = g.AllMet()
			m.election.Begin(g, members)
		}
		m.election.WithOwnStanding(g, members)
		assessed := m.detector.Assess(members, cmp.Or(m.peers.View(), &peers.View{}).Gossiped, m.driver.SteppedDown())
		if !delay.await(m.switchDelay(assessed.Members, assessed.Excluded)) {
			continue
		}
		delay.end()
		if err := m.followMembers(assessed.Members, assessed.Excluded); err != nil {
			return err
		}
		m.reportExits(assessed.Exited)
		m.election.Review(g, m.peers.Followed())
	}
}

// checkOlder returns an error that wraps ErrMismatch if this node would found a second cluster next
// to nodes of an unsupported release. A cluster that is already running ignores such nodes, unless
// they outnumber it: see gossip.Gossip.Run.
func (m *membership) checkOlder(g *gossip.Gossip) error {
	err := g.OlderErr()
	if err == nil || m.self.hasServed() {
		return nil
	}
	if slices.ContainsFunc(g.Members(), func(o gossip.Member) bool { return o.AllHeld && !o.Gateway && o.ID != m.self.name }) {
		return nil
	}
	return err
}

// reportExits reports the exited runs to the core.
func (m *membership) reportExits(exited members.Runs) {
	if len(exited) == 0 {
		return
	}
	m.driver.Step(func(c *core.Core, now bucket.Instant) {
		for run := range exited {
			c.Gone(now, run)
		}
	})
}

// resolveNameConflict returns an error that wraps ErrNameTaken if another live node has this one's
// name and this node has to end. Exactly one of the two keeps running. If the newer run has not
// served yet, it ends, because its name is not free. If the newer run serves, the older run ends:
// it did not respond when the newer one took its place.
func (m *membership) resolveNameConflict(ctx context.Context, conflicts []gossip.Conflict) error {
	for _, c := range conflicts {
		switch {
		case c.Newer.ID != m.self.name:
		case c.Newer.Boot == m.self.boot && !m.self.hasServed():
			greeting, cancel := context.WithTimeout(ctx, greetWait)
			h, err := m.self.config.Transport.Greet(greeting, c.Older.Peer)
			cancel()
			if err == nil && h.ID == m.self.name && h.Boot == c.Older.Boot { // a dead older run that gossip has not noticed yet does not respond
				return fmt.Errorf("%w: %q is running at %s; every node needs a unique name", ErrNameTaken, m.self.name, c.Older.Gossip)
			}
		case c.Older.Boot == m.self.boot && m.isReplacedBy(ctx, c.Newer):
			return fmt.Errorf("%w: %q was restarted at %s while this instance was unresponsive, and is serving there; this older instance is exiting",
				ErrNameTaken, m.self.name, c.Newer.Gossip)
		}
	}
	return nil
}

// isReplacedBy reports whether the given later run of this node responds and has served.
func (m *membership) isReplacedBy(ctx context.Context, newer gossip.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, greetWait)
	defer cancel()
	h, err := m.self.config.Transport.Greet(ctx, newer.Peer)
	if err != nil || h.ID != m.self.name || h.Boot != newer.Boot {
		return false
	}
	peer := m.self.config.Transport.Peer(newer.ID, newer.Peer)
	defer peer.Close()
	r := m.forwarder.requestReport(ctx, &peers.Member{Member: newer, Conn: peer}, Question{})
	return r.Err == "" && r.Boot == newer.Boot && r.Served
}

// followMembers makes a view of the given members, without the excluded ones. This node then uses
// that view.
func (m *membership) followMembers(members []gossip.Member, excluded members.Runs) error {
	began := time.Now()
	members = slices.DeleteFunc(slices.Clone(members), func(other gossip.Member) bool {
		return other.ID != m.self.name && excluded.Has(&other)
	})
	m.noteAllHeld(members)
	old := cmp.Or(m.peers.View(), &peers.View{})
	if slices.Equal(old.Gossiped, members) && old.Down == m.driver.SteppedDown() {
		return nil
	}
	v, err := m.peers.NewView(old, members, m.driver.SteppedDown())
	if err != nil {
		return err
	}
	changes := old.ChangesTo(v)
	m.peers.SetView(v)
	if m.guard.Err() != nil { // a panic may have cleared the view just before
		m.peers.SetView(nil)
	}
	m.joiner.OnView(old.Gossiped, v.Gossiped)
	m.self.events.AddMembers(old.Gossiped, v.Gossiped)
	m.driver.Step(func(c *core.Core, now bucket.Instant) {
		c.View(now, v.ForCore())
		m.self.isPromoted.Store(m.self.config.Role == RoleAuto && !v.Members[v.Self].Gateway)
	})
	m.peers.SetFollowed(v)
	changes.CloseUnused()
	logStepDown(m.self.log, old.SteppedDown(), v.SteppedDown())
	if old == nil || !slices.Equal(old.Holders(), v.Holders()) { // a gateway helps no request that waits
		m.peers.Waiters().Wake()
	}
	attrs := changes.LogAttrs()
	if len(attrs) == 0 && !slices.EqualFunc(old.Gossiped, v.Gossiped, func(a, b gossip.Member) bool { return a.Policy == b.Policy }) {
		m.self.log.Info("member policy changed")
		return nil
	}
	m.self.log.Info("members changed", append([]any{"members", len(v.Members), "member_count", len(v.Members), "took", time.Since(began)}, attrs...)...)
	return nil
}

// noteAllHeld informs the core if one of the given members reports that each partition has had a
// holder. It ignores gateways: they may still run after all holders have stopped and started again
// from saved buckets. It clears AllHeld in the given members, so that a change of that flag alone
// does not make a new view.
func (m *membership) noteAllHeld(members []gossip.Member) {
	isHeld := false
	for i := range members {
		isHeld = isHeld || members[i].AllHeld && !members[i].Gateway
		members[i].AllHeld = false
	}
	if isHeld && !m.isAllHeld {
		m.isAllHeld = true
		m.driver.Step(func(c *core.Core, _ bucket.Instant) { c.HearAllHeld() })
	}
}

// closePeers closes the connections of the last view.
func (m *membership) closePeers() {
	if v := m.peers.Followed(); v != nil {
		v.ChangesTo(&peers.View{}).CloseUnused()
	}
}

// All nodes learn of a new member at the same time, and each needs a few milliseconds for the new
// ring. They stagger the switch, so that callers do not meet several busy nodes together, which
// matters most on a shared machine. The new node is last, so that all others know it when it claims
// its partitions.
//
// With 4 nodes on 2 cores at 2,000 checks per second, a join raised p99 latency 1.8 times with
// staggering, and 2.5 times without (medians of 52 and 28 joins). It stayed below 3 times in 50 of
// 52 and 19 of 28 joins.
const (
	switchSlots    = 4 // the fifth node switches together with the first
	switchInterval = 15 * time.Millisecond
)

// switchDelay returns how long this node waits before it makes a view of the given members. It does
// not wait if a member has changed or is gone, or if one is excluded, because partitions may then
// be without a holder.
func (m *membership) switchDelay(members []gossip.Member, excluded members.Runs) time.Duration {
	v := m.peers.View()
	switch {
	case len(excluded) > 0:
		return 0
	case v == nil && len(members) > 1:
		return switchSlots * switchInterval
	case v == nil, !v.IsPartOf(members):
		return 0
	}
	return time.Duration(v.Self%switchSlots) * switchInterval
}

// A switchTimer delays this node's switch to a new ring. The zero value is stopped.
type switchTimer struct {
	timer    *time.Timer
	fired    <-chan time.Time
	hasFired bool
}

// await reports whether the delay is over. The first call starts the timer.
func (t *switchTimer) await(wait time.Duration) bool {
	if wait <= 0 || t.hasFired {
		return true
	}
	if t.timer == nil {
		t.timer = time.NewTimer(wait)
		t.fired = t.timer.C
	}
	return false
}

// end stops and resets the timer.
func (t *switchTimer) end() {
	if t.timer != nil {
		t.timer.Stop()
	}
	*t = switchTimer{}
}

// logStepDown logs the difference between two views, if there is one.
func logStepDown(log *slog.Logger, was, is ring.Member) {
	if was != is && was != "" {
		log.Info("node resumed holding keys after stepping down", "peer", was)
	}
	if was != is && is != "" {
		log.Warn("a member stepped down: its disk failed or its peer port is unreachable", "peer", is)
	}
}
