package driver

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/share"
	"github.com/noriahq/noria/ring"
)

// Route returns p's last known holder and term, without locking.
func (d *Driver) Route(p ring.Partition) (ring.Member, core.Term) { return d.core.Route(p) }

// Holds reports whether this node owns p, without locking.
func (d *Driver) Holds(p ring.Partition) bool { return d.core.Holds(p) }

// Decides reports whether this node may serve its partitions, and wakes an idle core. It takes no
// lock.
func (d *Driver) Decides(now bucket.Instant) bool { return d.core.Decides(now) }

// maxUnnoticedStall is how long a holder can stall between two heartbeats without noticing.
const maxUnnoticedStall = 300 * time.Millisecond

// DecidesOn is Decides for a request under l. It keeps the core ticking only if another node's share
// of l (see package share) could gain a token during an unnoticed stall.
func (d *Driver) DecidesOn(now bucket.Instant, l *bucket.Limit) bool {
	if share.IsRate(l) && l.Tokens <= int64(l.Per/maxUnnoticedStall) || l.KeepsHistory() {
		return d.core.DecidesQuietly(now)
	}
	return d.core.Decides(now)
}

// IsDeciding is Decides without the wakeup, for read-only callers.
func (d *Driver) IsDeciding(now bucket.Instant) bool { return d.core.IsDeciding(now) }

// IsLate reports whether this node has probably stalled, without locking.
func (d *Driver) IsLate(now bucket.Instant) bool { return d.core.IsLate(now) }

// StalledSince reports whether, and since when, other nodes may have admitted requests for p while
// this node stalled. It takes no lock.
func (d *Driver) StalledSince(now bucket.Instant, p ring.Partition) (bucket.Instant, bool) {
	return core.StalledSince(d.core, now, p)
}

// Counted returns N, the number of nodes that may each admit 1/N of a lost holder's limits. It takes
// no lock.
func (d *Driver) Counted() int { return d.core.Counted() }

// Await gives p priority because a request waits for it, without locking.
func (d *Driver) Await(p ring.Partition) { d.core.Await(p) }

// Wake makes an idle core tick soon, without locking.
func (d *Driver) Wake() { d.core.WakeIfIdle() }

// Partitions returns the number of partitions.
func (d *Driver) Partitions() int { return d.core.Partitions }

// Absent returns the missing members that still count toward the quorum.
func (d *Driver) Absent() []core.Incarnation {
	return Read(d, func(c *core.Core) []core.Incarnation { return c.Absent(d.now()) })
}

// LastKnownTokens returns what is left of req's quota or window, or 0 unless this node was the last
// holder or has its replica. It includes parked spend, from a limit that the key has switched away
// from.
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
	return max(req.Limit.Burst-state.Debt, 0) // here Debt is consumed tokens
}

// LostSince returns since when p has had no responsive holder, or now if no loss is known.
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

// HolderOf returns p's last known holder, or nil.
func (d *Driver) HolderOf(p ring.Partition) *peers.Member {
	v := d.config.Peers.View()
	if v == nil {
		return nil
	}
	holder, _ := d.core.Route(p)
	return v.Member(holder)
}

// HasResponsiveHolder reports whether p's holder is known, and responded to the last request.
func (d *Driver) HasResponsiveHolder(p ring.Partition) bool {
	m := d.HolderOf(p)
	return m != nil && !m.IsSilent()
}

// HolderIndex returns the index in v of p's holder or, if unknown, of this node.
func (d *Driver) HolderIndex(v *peers.View, p ring.Partition) int {
	holder, _ := d.core.Route(p)
	if i := v.Index(holder); i >= 0 {
		return i
	}
	return v.Self
}

// CollectAfterStall starts collecting the charges that other nodes admitted for p while this node
// stalled, if needed.
func (d *Driver) CollectAfterStall(p ring.Partition) {
	if _, hasStalled := d.core.UnreconciledSince(p); hasStalled && !d.core.IsStallReported() {
		d.Step(func(c *core.Core, _ bucket.Instant) { c.ReportStall() })
	}
}

// IsHolder reports whether this node holds p. Unlike Holds, it is also true while the node waits for
// the charges that others admitted without it.
func (d *Driver) IsHolder(p ring.Partition) bool {
	holder, _ := d.core.Route(p)
	return holder == d.core.Self
}

// ResponsiveFor returns how long id counts as responsive without further contact: see core.ResponsiveFor.
func (d *Driver) ResponsiveFor(id ring.Member) time.Duration {
	return Read(d, func(c *core.Core) time.Duration { return core.ResponsiveFor(c, d.now(), id) })
}

// Divergent returns the hash of the core's view, and the holders that are not known to share it.
func (d *Driver) Divergent() (view uint64, holders []ring.Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return core.Divergent(d.core)
}
