package driver

import (
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// An Outage is a period without a quorum. It ends when more than half of the holders acknowledge
// this holder's heartbeats, or when a holder tells this gateway that it decides.
type Outage struct {
	since  atomic.Int64 // start Instant plus 1; 0 if none
	voters atomic.Int64

	isJoining, isEvenSplit, isCertain atomic.Bool

	fencedAt bucket.Instant // when a joining node would have stopped, had it been a voter; guarded by Driver.mu
}

// The caller holds mu.
func (d *Driver) updateOutage(c *core.Core, now bucket.Instant) {
	o, v := &d.outage, d.config.Peers.View()
	decides, lacksQuorum := d.assessQuorum(c, now, v)
	o.isJoining.Store(!c.IsAdmitted())
	o.voters.Store(int64(c.Size()))
	o.isEvenSplit.Store(!decides && c.IsEvenSplit(now))
	if decides {
		o.since.Store(0)
	} else {
		o.since.CompareAndSwap(0, int64(now)+1)
	}
	start, isOut := o.Start()
	// A joining node is already in an outage. If voters crash then, it waits for the failover as
	// long as a voter does.
	if isOut && !lacksQuorum && !c.IsAdmitted() {
		o.fencedAt = now + bucket.Instant(c.Fence)
	}
	isCertain := lacksQuorum && now.Sub(max(start, o.fencedAt)) >= timing.CertainAfter
	if o.isCertain.Swap(isCertain) != isCertain {
		d.config.Peers.Waiters().Wake()
	}
}

// assessQuorum reports whether this node has a quorum and, if not, whether it has no prospect of one
// either. The caller holds mu.
func (d *Driver) assessQuorum(c *core.Core, now bucket.Instant, v *peers.View) (decides, lacksQuorum bool) {
	if !c.Gateway {
		decides = c.IsDeciding(now)
		return decides, !decides && v != nil && v.LacksQuorum(c, now)
	}
	if v == nil {
		return true, false
	}
	standing := d.standings.update(c, now, v)
	c.SetPolling(standing != core.Deciding)
	if _, isOut := d.outage.Start(); standing == core.Deciding || !isOut && d.standings.awaitsReport(c, now, v) {
		return true, false
	}
	return false, standing == core.NoQuorum
}

// Start returns when the outage began, and whether there is one.
func (o *Outage) Start() (bucket.Instant, bool) {
	at := o.since.Load()
	return bucket.Instant(at - 1), at != 0
}

// Voters returns the number of holders that count toward the quorum.
func (o *Outage) Voters() int64 { return o.voters.Load() }

// IsJoining reports whether this node waits for its admission.
func (o *Outage) IsJoining() bool { return o.isJoining.Load() }

// IsEvenSplit reports whether this node sees exactly half of the holders, so that the other half does not decide either.
func (o *Outage) IsEvenSplit() bool { return o.isEvenSplit.Load() }

// IsCertain reports whether this node knows that it has no quorum, so that checks need not wait. It
// is false at a node that stalled and is about to get its quorum back.
func (o *Outage) IsCertain() bool { return o.isCertain.Load() }

// Outage returns the node's outage, which d keeps up to date.
func (d *Driver) Outage() *Outage { return &d.outage }
