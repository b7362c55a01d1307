package cluster

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A stepDown passes this node's health to the core, and tells the membership which holder a quorum has taken off the ring. That
// holder hands off its partitions as in a drain, but stays a member and forwards its clients' requests.
type stepDown struct {
	health  core.Health // the last one that the core has got; guarded by driver.coreMu
	granted atomic.Value
	changed chan struct{} // signaled when there must be a new view
}

// update runs at each tick of the core.
func (s *stepDown) update(c *core.Core, now bucket.Instant, h core.Health) {
	if h.DiskFailed != s.health.DiskFailed || !slices.Equal(h.Unreachable, s.health.Unreachable) {
		s.health = h
		c.SetHealth(now, h)
	}
	if id := c.SteppedDown(); id != s.member() {
		s.granted.Store(id)
		signal(s.changed)
	}
}

// member returns the holder that has stepped down, or "". It is safe for concurrent use.
func (s *stepDown) member() ring.Member {
	id, _ := s.granted.Load().(ring.Member)
	return id
}

// withoutSeat returns the seats without that of id, unless a partition would then have no heir. That member's vote would
// let the last holder confirm changes that a later quorum lacks.
func withoutSeat(seats map[ring.Member]ring.Member, id ring.Member) map[ring.Member]ring.Member {
	if _, ok := seats[id]; ok && len(seats) > 2 {
		seats = maps.Clone(seats)
		delete(seats, id)
	}
	return seats
}

// steppedDown returns the holder that is off the ring because it has stepped down, or "".
func (v *view) steppedDown() ring.Member {
	if _, isNeeded := v.seats[v.down]; isNeeded {
		return ""
	}
	return v.down
}

// logStepDown logs the difference between two views, if there is one.
func logStepDown(log *slog.Logger, was, is ring.Member) {
	if was != is && was != "" {
		log.Info("a holder's step-down has ended", "peer", was)
	}
	if was != is && is != "" {
		log.Warn("a holder steps down because of its disk or a broken link; the others take over its keys", "peer", is)
	}
}

// impairment returns Status.Impaired.
func impairment(h core.Health, hasSteppedDown, isHeard bool) string {
	switch {
	case h.DiskFailed && hasSteppedDown:
		return "the node has stepped down because its state directory cannot be written; check the disk"
	case h.DiskFailed:
		return "the state directory cannot be written; check the disk"
	case hasSteppedDown && len(h.Unreachable) > 0:
		return fmt.Sprintf("the node has stepped down because its link to %v is broken; check the network and firewalls", h.Unreachable)
	case hasSteppedDown && !isHeard:
		return "the node has stepped down because no other holder reaches its peer port; check firewalls, --advertise-peer and certificates"
	case hasSteppedDown:
		return "the node has stepped down, and returns by itself once its disk works and all holders have reached its peer port for a while"
	}
	return ""
}
