// Package election is a node's part in the choice of holders. Package roles has the rules, and this package adds the waits. It reads
// the core, and changes only the node's standing in gossip.
package election

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of an Election.
type Config struct {
	Self          ring.Member
	Boot          uint64
	Auto, Gateway bool // the node's role; neither for a permanent holder
	Holders       int  // the wanted number of holders, or 0 for automatic
	Log           *slog.Logger

	Now       func() bucket.Instant
	IsLeaving func() bool
	Keys      func() (count, most int) // the keys in the node's store, and its bound
	Inspect   func(func(*core.Core))   // calls its argument with the locked core
}

// An Election is the state of one node. Only the goroutine that makes views calls its methods, unless their comments say otherwise.
type Election struct {
	config Config
	due    chan struct{}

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

// New returns the Election of a node that has no view yet.
func New(c Config) *Election { return &Election{config: c, due: make(chan struct{}, 1)} }

// Due returns a channel that is signaled when the caller must make a view and call Review.
func (e *Election) Due() <-chan struct{} { return e.due }

// IsCalled reports whether this node is a holder, or will soon be one. Any goroutine may call it.
func (e *Election) IsCalled() bool { return e.isCalled.Load() }

// read returns the result of get for the locked core.
func read[T any](e *Election, get func(*core.Core) T) (result T) {
	e.config.Inspect(func(c *core.Core) { result = get(c) })
	return result
}

// WithOwnStanding replaces this node's entry among the members, because the node knows its standing before gossip reports it. It
// returns that entry.
func (e *Election) WithOwnStanding(g *gossip.Gossip, members []gossip.Member) gossip.Member {
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == e.config.Self && m.Boot == e.config.Boot })
	if i < 0 {
		return gossip.Member{}
	}
	members[i].Standing = g.Standing()
	members[i].Gateway = e.config.Gateway || members[i].Candidate
	return members[i]
}

// Begin makes a candidate a holder before its first view, if the fleet is so small that all nodes hold.
func (e *Election) Begin(g *gossip.Gossip, members []gossip.Member) {
	self := e.WithOwnStanding(g, members)
	candidates := countFunc(members, func(m gossip.Member) bool { return m.Candidate && !m.Draining })
	if self.Candidate && !e.config.IsLeaving() && (hasHolder(members) || candidates == 1) && len(roles.Called(members, e.config.Holders)) == candidates {
		e.promote(g, roles.NewSeat(members, self))
	}
}

// Review updates this node's standing for the members of v, the view that the core follows. v may be nil.
func (e *Election) Review(g *gossip.Gossip, v *peers.View) {
	if v == nil || e.config.Gateway {
		return
	}
	members := slices.Clone(v.Gossiped)
	self := e.WithOwnStanding(g, members)
	switch {
	case self.Candidate:
		e.reviewCandidate(g, v, members, self)
	case e.config.IsLeaving():
		e.reviewRetirement(g, members, self)
	default:
		e.reviewNeeds(g, v, self.Standing)
	}
	if g.Standing() != self.Standing {
		wait.Signal(e.due)
	}
}

// reviewCandidate makes this candidate a holder if a holder offers its seat, or if it has been called for long enough. A side of
// a network cut without a majority calls no holders: they could not be admitted, and would be too many afterwards.
func (e *Election) reviewCandidate(g *gossip.Gossip, v *peers.View, members []gossip.Member, self gossip.Member) {
	if e.config.IsLeaving() {
		return
	}
	if seat, ok := roles.Offered(members, self); ok {
		e.promote(g, seat)
		e.config.Log.Info("promoted to holder to replace a leaving node")
		return
	}
	isBlocked := read(e, func(c *core.Core) bool { return c.Size() > 0 && v.LacksMajority(c, e.config.Now()) })
	wait := callWait
	self.Stranded = isBlocked && !hasHolder(members)
	if !hasHolder(members) {
		wait = foundWait
		isBlocked = isBlocked || slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Stranded && m.ID != e.config.Self })
	}
	g.SetStanding(self.Standing)
	isCalled := !isBlocked && slices.ContainsFunc(roles.Called(members, e.config.Holders), func(m gossip.Member) bool { return m.ID == e.config.Self })
	e.isCalled.Store(isCalled)
	switch {
	case !isCalled:
		e.calledSince = time.Time{}
	case e.calledSince.IsZero():
		e.calledSince = time.Now()
		e.wakeAfter(wait)
	case time.Since(e.calledSince) >= wait:
		e.promote(g, roles.NewSeat(members, self))
		e.config.Log.Info("promoted to holder because the cluster needs another one", "holder_count", roles.Wanted(members, e.config.Holders))
	}
}

// wakeAfter signals due after the given time, in place of an earlier such call.
func (e *Election) wakeAfter(delay time.Duration) {
	if e.timer != nil {
		e.timer.Stop()
	}
	e.timer = time.AfterFunc(delay, func() { wait.Signal(e.due) })
}

// promote makes this candidate a holder with the given seat. The core follows with the next view.
func (e *Election) promote(g *gossip.Gossip, seat ring.Member) {
	e.isCalled.Store(true)
	g.SetStanding(gossip.Standing{Seat: seat})
}

// reviewNeeds announces how many holders the keys need. It skips the estimate while this node's partitions move. The number falls
// only in steps of two, so that it does not change back and forth.
func (e *Election) reviewNeeds(g *gossip.Gossip, v *peers.View, s gossip.Standing) {
	at, isTarget := v.Table.Index(e.config.Self)
	if !isTarget || time.Since(e.needsAt) < needsTick {
		return
	}
	held := read(e, (*core.Core).Held)
	if held == 0 || held != v.Table.Count(at) {
		return
	}
	e.needsAt = time.Now()
	keys, maxKeys := e.config.Keys()
	needs := roles.Needs(keys, maxKeys, float64(held)/float64(v.Table.Params().Partitions))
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
