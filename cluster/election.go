package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/ring"
)

// An election is this node's part in the choice of holders. Package roles has the rules, and an election adds the waits. Only
// membership.watchMembers calls its methods, unless their comments say otherwise.
type election struct {
	self   *self
	peers  *peers.Directory
	driver *driver.Driver
	store  *bucket.Store

	due chan struct{} // makes watchMembers make a view and call review

	timer       *time.Timer // signals due when a wait has passed
	calledSince time.Time   // since when this candidate has been called without a break; zero if it is not
	needsAt     time.Time   // when this holder last estimated how many holders are needed

	retirement retirement

	isCalled atomic.Bool // this node is a holder, or will soon be one
}

const (
	// callWait is how long a candidate must be called before it holds. By then the heirs of a lost holder have taken over, and
	// nodes that start together have met.
	callWait = 2 * time.Second

	// foundWait replaces callWait while the fleet has no holder. By then stranded candidates have announced that they are.
	foundWait = time.Second

	// needsTick is how often a holder estimates how many holders the keys need.
	needsTick = 5 * time.Second
)

// withOwnStanding replaces this node's entry among the members, because the node knows its standing before gossip reports it. It
// returns that entry.
func (e *election) withOwnStanding(g *gossip.Gossip, members []gossip.Member) gossip.Member {
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == e.self.name && m.Boot == e.self.boot })
	if i < 0 {
		return gossip.Member{}
	}
	members[i].Standing = g.Standing()
	members[i].Gateway = e.self.config.Role == RoleGateway || members[i].Candidate
	return members[i]
}

// begin makes a candidate a holder before its first view, if the fleet is so small that all nodes hold.
func (e *election) begin(g *gossip.Gossip, members []gossip.Member) {
	self := e.withOwnStanding(g, members)
	candidates := countFunc(members, func(m gossip.Member) bool { return m.Candidate && !m.Draining })
	if self.Candidate && !e.self.leaving.Load() && (hasHolder(members) || candidates == 1) && len(roles.Called(members, e.self.config.Holders)) == candidates {
		e.promote(g, roles.NewSeat(members, self))
	}
}

// review updates this node's standing for the members of its view.
func (e *election) review(g *gossip.Gossip) {
	v := e.peers.Followed()
	if v == nil || e.self.config.Role == RoleGateway {
		return
	}
	members := slices.Clone(v.Gossiped)
	self := e.withOwnStanding(g, members)
	switch {
	case self.Candidate:
		e.reviewCandidate(g, v, members, self)
	case e.self.leaving.Load():
		e.reviewRetirement(g, members, self)
	default:
		e.reviewNeeds(g, v, self.Standing)
	}
	if g.Standing() != self.Standing {
		signal(e.due)
	}
}

// reviewCandidate makes this candidate a holder if a holder offers its seat, or if it has been called for long enough. A side of
// a network cut without a majority calls no holders: they could not be admitted, and would be too many afterwards.
func (e *election) reviewCandidate(g *gossip.Gossip, v *peers.View, members []gossip.Member, self gossip.Member) {
	if e.self.leaving.Load() {
		return
	}
	if seat, ok := roles.Offered(members, self); ok {
		e.promote(g, seat)
		e.self.log.Info("this node holds keys from now on, as the successor of a node that leaves")
		return
	}
	isBlocked := driver.Read(e.driver, func(c *core.Core) bool { return c.Size() > 0 && v.LacksMajority(c, e.self.now()) })
	wait := callWait
	if self.Stranded = isBlocked && !hasHolder(members); !hasHolder(members) {
		wait = foundWait
		isBlocked = isBlocked || slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Stranded && m.ID != e.self.name })
	}
	g.SetStanding(self.Standing)
	isCalled := !isBlocked && slices.ContainsFunc(roles.Called(members, e.self.config.Holders), func(m gossip.Member) bool { return m.ID == e.self.name })
	switch e.isCalled.Store(isCalled); {
	case !isCalled:
		e.calledSince = time.Time{}
	case e.calledSince.IsZero():
		e.calledSince = time.Now()
		e.wakeAfter(wait)
	case time.Since(e.calledSince) >= wait:
		e.promote(g, roles.NewSeat(members, self))
		e.self.log.Info("this node holds keys from now on, because the fleet needs another holder", "holder_count", roles.Wanted(members, e.self.config.Holders))
	}
}

// wakeAfter signals due after the given time, in place of an earlier such call.
func (e *election) wakeAfter(wait time.Duration) {
	if e.timer != nil {
		e.timer.Stop()
	}
	e.timer = time.AfterFunc(wait, func() { signal(e.due) })
}

// promote makes this candidate a holder with the given seat. The core follows with the next view.
func (e *election) promote(g *gossip.Gossip, seat ring.Member) {
	e.isCalled.Store(true)
	g.SetStanding(gossip.Standing{Seat: seat})
}

// reviewNeeds announces how many holders the keys need. It skips the estimate while this node's partitions move. The number falls
// only in steps of two, so that it does not change back and forth.
func (e *election) reviewNeeds(g *gossip.Gossip, v *peers.View, s gossip.Standing) {
	at, isTarget := v.Table.Index(e.self.name)
	if !isTarget || time.Since(e.needsAt) < needsTick {
		return
	}
	held := driver.Read(e.driver, (*core.Core).Held)
	if held == 0 || held != v.Table.Count(at) {
		return
	}
	e.needsAt = time.Now()
	maxKeys, _ := e.store.Most()
	needs := roles.Needs(e.store.Stats().Keys, maxKeys, float64(held)/float64(e.driver.Partitions()))
	if needs > s.Needs || needs+1 < s.Needs {
		s.Needs = needs
		g.SetStanding(s)
	}
}

// hasHolder reports whether one of the members is a holder.
func hasHolder(members []gossip.Member) bool {
	return slices.ContainsFunc(members, func(m gossip.Member) bool { return !m.Gateway })
}

// countFunc returns for how many members the function returns true.
func countFunc(members []gossip.Member, match func(gossip.Member) bool) (count int) {
	for _, m := range members {
		if match(m) {
			count++
		}
	}
	return count
}
