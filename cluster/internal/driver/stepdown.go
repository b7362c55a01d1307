package driver

import (
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// A stepDown passes this node's health to the core, and tells the membership which holder a quorum has taken off the ring. That
// holder hands off its partitions as in a drain, but stays a member and forwards its clients' requests.
type stepDown struct {
	health  core.Health // the last one that the core has got; guarded by Driver.mu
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

// member returns the holder that has stepped down, or "". It is safe for concurrent use.
func (s *stepDown) member() ring.Member {
	id, _ := s.granted.Load().(ring.Member)
	return id
}

// SteppedDown returns the holder that has stepped down, or "".
func (d *Driver) SteppedDown() ring.Member { return d.stepDown.member() }

// StepDownChanged returns a channel that is signaled when the result of SteppedDown changes.
func (d *Driver) StepDownChanged() <-chan struct{} { return d.stepDown.changed }

// Health returns the argument of the last Tick.
func (d *Driver) Health() core.Health {
	return Read(d, func(*core.Core) core.Health { return d.stepDown.health })
}
