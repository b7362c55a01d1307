package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// While a holder is lost, other nodes admit requests by their shares, and the heir's buckets are not charged for them. So a
// node that takes over partitions asks all members for the charges before it decides. Until then checks wait, as they do for
// every partition that moves.

// collectMost is the longest time that a node waits for charges after it has taken over partitions. Checks wait a little longer.
// For a member that did not answer the last time, the node waits only Config.PeerWait.
const collectMost = core.DoubtFor

// mayTake reports whether this node holds p, and knows all tokens that requests under the limit l have taken there. After a pause
// that is not so for a limit whose shares fill quickly. Then mayTake makes this node collect their charges.
func (f *fallback) mayTake(now bucket.Instant, p ring.Partition, l *bucket.Limit) bool {
	if f.core.Holds(p) {
		return true
	}
	since, isInDoubt := f.core.DoubtsSince(p)
	if isInDoubt && !f.shares.MayAdmit(now, since, max(f.core.Counted()/2, 1), l) { // other nodes may count fewer members
		return true
	}
	f.resolveDoubt(p)
	return false
}

// resolveDoubt makes this node collect the charges of all members if p is in doubt after a pause.
func (d *driver) resolveDoubt(p ring.Partition) {
	if _, isInDoubt := d.core.DoubtsSince(p); isInDoubt && !d.core.IsDoubtReported() {
		d.stepCore(func(c *core.Core, _ bucket.Instant) { c.ReportDoubt() })
	}
}

// onTakeovers collects the charges of all members for partitions that this node has taken over. Then it makes this node decide on
// them. If isPause is true, this node has only stood still, and the members already know it as the holder.
func (c *charger) onTakeovers(all []core.Takeover, isPause bool) {
	c.spawn(func() {
		end := c.now() + bucket.Instant(collectMost)
		if v := c.view.Load(); v != nil {
			var members sync.WaitGroup
			for _, m := range v.members {
				members.Go(func() {
					defer c.catch(nil)
					if !isPause || c.mayHaveCharges(m, end) {
						c.collectFrom(m, all, end)
					}
				})
			}
			members.Wait()
		}
		c.stepCore(func(n *core.Core, _ bucket.Instant) { n.Open(all) })
		c.waiters.wake()
	})
}

// mayHaveCharges reports whether m has charges for any partition, or cannot be asked that. A node that is short of processor time
// stands still often, and this ask spares it and m the list of its partitions.
func (c *charger) mayHaveCharges(m *member, end bucket.Instant) bool {
	return m.peer == nil || !m.speaks(7) || c.askForCharges(m, []core.Takeover{{}}, end) > 0
}

// collectFrom waits until m has delivered its charges for the partitions that were taken over, or until the deadline. It does not
// wait for a member that does not answer.
func (c *charger) collectFrom(m *member, all []core.Takeover, end bucket.Instant) {
	for some := range slices.Chunk(all, MaxChecks) {
		for c.askForCharges(m, some, end) > 0 && c.pauseBriefly(context.Background(), end) {
		}
	}
}

// askForCharges makes m deliver its charges for the given takeovers. It returns how many charges m still has to deliver.
func (c *charger) askForCharges(m *member, some []core.Takeover, end bucket.Instant) int64 {
	if m.peer == nil {
		return c.hurryCharges(partitionsOf(some))
	}
	a := c.newAsk(OpCollect)
	if a.Wait = end.Sub(c.now()); m.lost.Load() != 0 {
		a.Wait = min(a.Wait, c.config.PeerWait)
	}
	for _, t := range some {
		a.Checks = append(a.Checks, Check{Partition: t.Partition, Term: t.Term})
	}
	if a.Wait <= 0 {
		c.releaseAsk(a)
		return 0
	}
	m.peer.Ask(a)
	<-a.Finished()
	defer c.releaseAsk(a)
	if a.Err != nil {
		c.onPeerError(m, a.Err)
		return 0
	}
	m.onAnswer()
	return a.Answer.Held // 0 from older nodes, which call the ask invalid
}

// onCollect answers the ask of a node that has taken over partitions.
func (h *holder) onCollect(from ring.Member, a *Ask) {
	if len(a.Checks) == 1 && a.Checks[0].Term == 0 { // see mayHaveCharges
		a.Answer.Status, a.Answer.Holder, a.Answer.Held = Decided, h.name, h.hurryCharges(nil)
		return
	}
	all := make([]core.Takeover, len(a.Checks))
	h.stepCore(func(c *core.Core, _ bucket.Instant) {
		for i := range a.Checks {
			all[i] = core.Takeover{Partition: a.Checks[i].Partition, Term: a.Checks[i].Term}
			c.Learn(all[i].Partition, from, all[i].Term)
		}
	})
	h.waiters.wake()
	a.Answer.Status, a.Answer.Holder, a.Answer.Held = Decided, h.name, h.hurryCharges(partitionsOf(all))
}

// hurryCharges makes this node deliver its charges for the given partitions at once, and returns how many there are. A member has
// just taken over these partitions. No partitions stand for all.
func (h *holder) hurryCharges(partitions []ring.Partition) int64 {
	count := h.fallback.shares.Pending(partitions...)
	if count > 0 {
		signal(h.chargeNow)
	}
	return int64(count)
}

// partitionsOf returns the partitions of the given takeovers.
func partitionsOf(all []core.Takeover) []ring.Partition {
	partitions := make([]ring.Partition, len(all))
	for i := range all {
		partitions[i] = all[i].Partition
	}
	return partitions
}

// isHolder reports whether this node holds p. Unlike Holds, it is also true while the node still waits for charges.
func (d *driver) isHolder(p ring.Partition) bool {
	holder, _ := d.core.Route(p)
	return holder == d.name
}
