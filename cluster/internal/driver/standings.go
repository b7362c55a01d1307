package driver

import (
	"maps"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A standings has what the holders last told this gateway of their quorum. The gateway cannot work
// that out itself: holders that it reaches may not reach each other, or may count a voter that it
// has never met. It is guarded by Driver.mu.
type standings struct {
	last map[ring.Member]standingReport // holders outside the view are removed

	isInDoubt  bool // no holder has recently reported that it decides
	doubtSince bucket.Instant
}

// A standingReport is one holder's response to a heartbeat.
type standingReport struct {
	standing       core.Standing
	boot           uint64
	sent, received bucket.Instant
}

// ownStanding returns what this node reports to others. The caller holds mu.
func (d *Driver) ownStanding(c *core.Core, now bucket.Instant) core.Standing {
	switch {
	case c.Gateway, d.config.Peers.Followed() == nil: // a core without a view is not fenced yet
		return core.Paused
	case c.IsDeciding(now):
		return core.Deciding
	case d.outage.IsCertain():
		return core.NoQuorum
	}
	return core.Paused
}

// record stores r, the reply to the heartbeat o, unless a later heartbeat's reply has overtaken it.
// It reports whether the gateway's outage may have changed.
func (s *standings) record(now bucket.Instant, o core.Envelope, r *core.Reply) bool {
	if was := s.last[o.To]; r.Boot != o.Boot || was.boot == o.Boot && was.sent > o.Sent {
		return false
	}
	s.last[o.To] = standingReport{standing: r.Standing, boot: o.Boot, sent: o.Sent, received: now}
	return s.isInDoubt || r.Standing == core.Paused || r.Standing == core.NoQuorum
}

// update returns the gateway's own standing: Deciding while a holder decides, Paused while one that
// it reaches may soon do so, and otherwise NoQuorum.
func (s *standings) update(c *core.Core, now bucket.Instant, v *peers.View) core.Standing {
	maps.DeleteFunc(s.last, func(id ring.Member, r standingReport) bool {
		m := v.Member(id)
		return m == nil || m.Boot != r.boot
	})
	best := core.NoQuorum
	for _, m := range v.Holding {
		r, hasReported := s.last[m.ID]
		if hasReported && r.standing == core.Unreported {
			r.standing = inferStanding(c, now, v)
		}
		if r.standing == core.Deciding && now.Sub(r.received) < c.GatewayTimeout(m.ID) {
			s.isInDoubt = false
			return core.Deciding
		}
		if r.standing != core.NoQuorum && m.IsReachable(now) {
			best = core.Paused
		}
	}
	if !s.isInDoubt {
		s.isInDoubt, s.doubtSince = true, now
	}
	return best
}

// awaitsReport reports whether a holder may yet respond to a heartbeat that was sent since the doubt
// began. Earlier reports prove no outage: the gateway may have stalled, or a holder that was joining
// may have replaced the last one that decided.
func (s *standings) awaitsReport(c *core.Core, now bucket.Instant, v *peers.View) bool {
	for _, m := range v.Holding {
		r, hasReported := s.last[m.ID]
		mayRespond := m.IsReachable(now) || c.WasLate() // requests also time out because this node stalls
		if (!hasReported || r.sent < s.doubtSince) && mayRespond && now.Sub(s.doubtSince) < c.GatewayTimeout(m.ID) {
			return true
		}
	}
	return false
}

// inferStanding stands in for the report of a holder of d8c31b6a, which sends none. It assumes that
// the holder reaches the same voters as this gateway.
func inferStanding(c *core.Core, now bucket.Instant, v *peers.View) core.Standing {
	switch {
	case c.Size() == 0 || 2*len(v.Voters(c)) > c.Size():
		return core.Deciding
	case v.LacksQuorum(c, now):
		return core.NoQuorum
	}
	return core.Paused
}
