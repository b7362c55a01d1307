package driver

import (
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// A stepDown passes this node's health to the core, and tracks the holder that a quorum has taken
// off the ring. That holder drains, but remains a member and forwards requests.
type stepDown struct {
	health  core.Health // last reported; guarded by Driver.mu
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
		wait.Signal(s.changed)
	}
}

func (s *stepDown) member() ring.Member {
	id, _ := s.granted.Load().(ring.Member)
	return id
}

// SteppedDown returns the holder that has stepped down, or "".
func (d *Driver) SteppedDown() ring.Member { return d.stepDown.member() }

// StepDownChanged is signaled when SteppedDown changes.
func (d *Driver) StepDownChanged() <-chan struct{} { return d.stepDown.changed }

// Health returns the argument of the last Tick.
func (d *Driver) Health() core.Health {
	return Read(d, func(*core.Core) core.Health { return d.stepDown.health })
}
