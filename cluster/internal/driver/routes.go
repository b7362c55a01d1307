package driver

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// Route is [core.Core.Route]. It takes no lock.
func (d *Driver) Route(p ring.Partition) (ring.Member, core.Term) { return d.core.Route(p) }

// Holds is [core.Core.Holds]. It takes no lock.
func (d *Driver) Holds(p ring.Partition) bool { return d.core.Holds(p) }

// Decides is [core.Core.Decides]. It takes no lock.
func (d *Driver) Decides(now bucket.Instant) bool { return d.core.Decides(now) }

// IsDeciding is [core.Core.IsDeciding]. It takes no lock.
func (d *Driver) IsDeciding(now bucket.Instant) bool { return d.core.IsDeciding(now) }

// IsLate is [core.Core.IsLate]. It takes no lock.
func (d *Driver) IsLate(now bucket.Instant) bool { return d.core.IsLate(now) }

// DoubtsSince is [core.Core.DoubtsSince]. It takes no lock.
func (d *Driver) DoubtsSince(p ring.Partition) (bucket.Instant, bool) { return d.core.DoubtsSince(p) }

// Counted is [core.Core.Counted]. It takes no lock.
func (d *Driver) Counted() int { return d.core.Counted() }

// Await is [core.Core.Await]. It takes no lock.
func (d *Driver) Await(p ring.Partition) { d.core.Await(p) }

// Stir is [core.Core.Stir]. It takes no lock.
func (d *Driver) Stir() { d.core.Stir() }

// Partitions returns the number of partitions.
func (d *Driver) Partitions() int { return d.core.Partitions }

// Absent returns the members that disappeared without leaving, and still count for the majority.
func (d *Driver) Absent() []core.Run {
	return Read(d, func(c *core.Core) []core.Run { return c.Absent(d.now()) })
}

// LastKnownTokens returns how many tokens the quota or window of req has left. This node knows that only if it was the last
// holder or has that holder's replica. Otherwise LastKnownTokens returns 0.
func (d *Driver) LastKnownTokens(now bucket.Instant, p ring.Partition, req *bucket.Request) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	store := d.core.LastCopy(p)
	if store == nil {
		return 0
	}
	hasSamePeriod := func(l bucket.Limit) bool {
		l.Burst = req.Limit.Burst
		return l == req.Limit
	}
	state, ok := store.State(now, int(p), req.Key)
	if ok && !hasSamePeriod(state.Limit) {
		return 0
	}
	for _, parked := range store.Parked(now, int(p), req.Key) {
		if hasSamePeriod(parked.Limit) {
			state.Debt = max(state.Debt, parked.Debt)
		}
	}
	return max(req.Limit.Burst-state.Debt, 0) // a token of a quota or a window is one unit of debt
}

// LostSince returns the Instant since which p has had no holder that answers this node. It returns now if the holder answers, or
// if this node has not noticed a loss.
func (d *Driver) LostSince(now bucket.Instant, p ring.Partition) bucket.Instant {
	if start, ok := d.outage.Start(); ok {
		return min(now, start)
	}
	holder, _ := d.core.Route(p)
	v := d.config.Peers.View()
	if v == nil || v.Member(holder) == nil {
		return now
	}
	m := v.Member(holder)
	since := m.LostSince(now)
	if was := m.LostIn(); was != nil && was.Target(p) != m.ID { // another member may have decided on p until the ring changed
		since = max(since, v.Since)
	}
	return min(now, since)
}

// HolderOf returns the member that this node believes to hold p, or nil if it knows none.
func (d *Driver) HolderOf(p ring.Partition) *peers.Member {
	v := d.config.Peers.View()
	if v == nil {
		return nil
	}
	holder, _ := d.core.Route(p)
	return v.Member(holder)
}

// AnswersFor reports whether this node knows the holder of p, and that holder answered this node's last ask.
func (d *Driver) AnswersFor(p ring.Partition) bool {
	m := d.HolderOf(p)
	return m != nil && !m.IsSilent()
}

// HolderIndex returns the index in v of the member that this node believes to hold p. If it knows no holder, it returns its own
// index.
func (d *Driver) HolderIndex(v *peers.View, p ring.Partition) int {
	holder, _ := d.core.Route(p)
	if i := v.Index(holder); i >= 0 {
		return i
	}
	return v.Self
}

// ResolveDoubt makes this node collect the charges of all members if p is in doubt after a pause.
func (d *Driver) ResolveDoubt(p ring.Partition) {
	if _, isInDoubt := d.core.DoubtsSince(p); isInDoubt && !d.core.IsDoubtReported() {
		d.Step(func(c *core.Core, _ bucket.Instant) { c.ReportDoubt() })
	}
}

// IsHolder reports whether this node holds p. Unlike Holds, it is also true while the node still waits for charges.
func (d *Driver) IsHolder(p ring.Partition) bool {
	holder, _ := d.core.Route(p)
	return holder == d.core.Self
}

// Hears is [core.Core.Hears].
func (d *Driver) Hears(id ring.Member) bool {
	return Read(d, func(c *core.Core) bool { return c.Hears(d.now(), id) })
}
