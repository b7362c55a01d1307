// Package election promotes candidates (RoleAuto gateways) to holders. Package roles has the rules,
// and this package decides when to apply them. It only reads the core, and changes the
// gossip.ElectionState that the node announces.
package election

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/cluster/internal/timing"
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

// An Election is one node's state. Unless noted, only the goroutine that builds views calls its methods.
type Election struct {
	config Config
	due    chan struct{}

	timer         *time.Timer // signals due when a wait has passed
	selectedSince time.Time   // zero unless selected for promotion
	needsAt       time.Time   // time of the last capacity estimate
	voters        voterState

	retirement retirement

	isSelected atomic.Bool
}

const (
	// promotionDelay lets a failover finish, and nodes that start together discover each other.
	promotionDelay = 2 * time.Second

	// bootstrapDelay applies instead if there is no holder. It lets candidates announce that they
	// are cut off from a quorum: see gossip.ElectionState.Stranded.
	bootstrapDelay = time.Second

	// Once all voters have exited, checks are waiting, and one new holder serves sooner than many
	// that must agree. The last selected candidate therefore starts immediately; a rollout stops the
	// older ones first. The others start after recoveryDelay if it has not.
	//
	// Stranded candidates do not block this, because only a holder can tell them of exits that they
	// missed. If they know of further voters, the core does not serve.
	recoveryDelay = timing.CertainAfter / 2

	estimateInterval = 5 * time.Second
)

// A voterState is what a candidate knows of the cluster's voters.
type voterState uint8

const (
	votersUnknown voterState = iota
	votersKnown
	votersExited // or left, or were forgotten
)

// New returns the Election of a node that has no view yet.
func New(c Config) *Election { return &Election{config: c, due: make(chan struct{}, 1)} }

// Due is signaled when the caller must build a view and call Review.
func (e *Election) Due() <-chan struct{} { return e.due }

// IsSelected reports whether this node is or will soon be a holder. Any goroutine may call it.
func (e *Election) IsSelected() bool { return e.isSelected.Load() }

func read[T any](e *Election, get func(*core.Core) T) (result T) {
	e.config.Inspect(func(c *core.Core) { result = get(c) })
	return result
}

// WithOwnState updates and returns this node's entry in members, which gossip reports late.
func (e *Election) WithOwnState(g *gossip.Gossip, members []gossip.Member) gossip.Member {
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == e.config.Self && m.Boot == e.config.Boot })
	if i < 0 {
		return gossip.Member{}
	}
	members[i].ElectionState = g.ElectionState()
	members[i].Gateway = e.config.Gateway || members[i].Candidate
	return members[i]
}

// Begin promotes a candidate before its first view, if the cluster is so small that all nodes hold.
func (e *Election) Begin(g *gossip.Gossip, members []gossip.Member) {
	self := e.WithOwnState(g, members)
	candidates := countFunc(members, func(m gossip.Member) bool { return m.Candidate && !m.Draining })
	if self.Candidate && !e.config.IsLeaving() && (hasHolder(members) || candidates == 1) &&
		len(roles.Selected(members, e.config.Holders)) == candidates {
		e.promote(g, roles.NewSeat(members, self))
	}
}

// Review updates this node's election state for v, the core's view, which may be nil.
func (e *Election) Review(g *gossip.Gossip, v *peers.View) {
	if v == nil || e.config.Gateway {
		return
	}
	members := slices.Clone(v.Gossiped)
	self := e.WithOwnState(g, members)
	switch {
	case self.Candidate:
		e.reviewCandidate(g, v, members, self)
	case e.config.IsLeaving():
		e.reviewRetirement(g, members, self)
	default:
		e.reviewNeeds(g, v, self.ElectionState)
	}
	if g.ElectionState() != self.ElectionState {
		wait.Signal(e.due)
	}
}

// reviewCandidate promotes this node if a holder offers its seat (ring position), or it stays
// selected. Without a quorum nobody is selected: new holders could not be admitted, and would be
// surplus later.
func (e *Election) reviewCandidate(g *gossip.Gossip, v *peers.View, members []gossip.Member, self gossip.Member) {
	if e.config.IsLeaving() {
		return
	}
	if seat, ok := roles.Offered(members, self); ok {
		e.promote(g, seat)
		e.config.Log.Info("promoted to holder to replace a leaving node")
		return
	}
	if read(e, (*core.Core).Unmerged) > 0 { // a failover asks only holders for their copies
		e.promote(g, roles.NewSeat(members, self))
		e.config.Log.Info("promoted to holder because a leaving node has sent its buckets here")
		return
	}
	voters := read(e, func(c *core.Core) int {
		if !hasHolder(members) { // voters that restarted as gateways form no quorum until one is promoted
			return len(c.AbsentHolders(e.config.Now()))
		}
		return c.Size()
	})
	isBlocked := voters > 0 && read(e, func(c *core.Core) bool { return v.LacksQuorum(c, e.config.Now()) })
	self.Stranded = isBlocked && !hasHolder(members)
	g.SetElectionState(self.ElectionState)
	e.observeVoters(voters)
	selected := roles.Selected(members, e.config.Holders)
	rank := slices.IndexFunc(selected, func(m gossip.Member) bool { return m.ID == e.config.Self })
	wait := promotionDelay
	switch {
	case hasHolder(members):
	case e.voters != votersExited:
		wait = bootstrapDelay
		isBlocked = isBlocked || slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Stranded && m.ID != e.config.Self })
	case rank == len(selected)-1:
		wait = 0
	default:
		wait = recoveryDelay
	}
	isSelected := !isBlocked && rank >= 0
	e.isSelected.Store(isSelected)
	if !isSelected {
		e.selectedSince = time.Time{}
		return
	}
	if e.selectedSince.IsZero() {
		e.selectedSince = time.Now()
	}
	if left := wait - time.Since(e.selectedSince); left > 0 {
		e.wakeAfter(left)
		return
	}
	e.promote(g, roles.NewSeat(members, self))
	e.config.Log.Info("promoted to holder because the cluster needs another one", "holder_count", roles.Wanted(members, e.config.Holders))
}

// observeVoters restarts the wait for a promotion when the last voter exits.
func (e *Election) observeVoters(count int) {
	switch {
	case count > 0:
		e.voters = votersKnown
	case e.voters == votersKnown:
		e.voters, e.selectedSince = votersExited, time.Time{}
	}
}

func (e *Election) wakeAfter(delay time.Duration) {
	if e.timer != nil {
		e.timer.Stop()
	}
	e.timer = time.AfterFunc(delay, func() { wait.Signal(e.due) })
}

// promote takes effect in the core with the next view.
func (e *Election) promote(g *gossip.Gossip, seat ring.Member) {
	e.isSelected.Store(true)
	g.SetElectionState(gossip.ElectionState{Seat: seat})
}

// reviewNeeds announces how many holders the cluster needs for its key count, unless partitions are
// moving. The number falls only by two or more, to avoid flapping.
func (e *Election) reviewNeeds(g *gossip.Gossip, v *peers.View, s gossip.ElectionState) {
	at, isTarget := v.Table.Index(e.config.Self)
	if !isTarget || time.Since(e.needsAt) < estimateInterval {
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
		g.SetElectionState(s)
	}
}

func hasHolder(members []gossip.Member) bool {
	return slices.ContainsFunc(members, func(m gossip.Member) bool { return !m.Gateway })
}

func countFunc(members []gossip.Member, match func(gossip.Member) bool) (count int) {
	for _, m := range members {
		if match(m) {
			count++
		}
	}
	return count
}
