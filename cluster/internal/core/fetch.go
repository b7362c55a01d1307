package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// During failover, the target fetches the replica or saved buckets (from disk, or set aside) of
// each orphan, a partition that no member has (failover.go). Fetches are unthrottled, and the
// target's replies prioritize partitions with waiting requests. The target then requests the orphan
// from all members again (a claim round), and starts it.

// A fetchQueue is a deduplicated queue of the partitions that a member requested.
type fetchQueue struct {
	order  []int
	rounds map[int]uint64 // the round of each request; 0 if claimed again since
}

func (f *fetchQueue) add(p int, round uint64) {
	if f.rounds == nil {
		f.rounds = map[int]uint64{}
	}
	was, isQueued := f.rounds[p]
	if !isQueued {
		f.order = append(f.order, p)
	}
	f.rounds[p] = max(was, round)
}

// expire cancels a fetch older than the member's latest claim, which it would reject.
func (f *fetchQueue) expire(p int, round uint64) {
	if was, isQueued := f.rounds[p]; isQueued && was < round {
		f.rounds[p] = 0
	}
}

func (n *Core) sendFetch(now bucket.Instant, m *member, round uint64, orphans []int) {
	n.backlog.moveAwaitedFirst(orphans) // those with waiting requests
	wanted := make([]ring.Partition, len(orphans))
	for i, p := range orphans {
		wanted[i] = ring.Partition(p)
	}
	n.queueMessage(now, m, &Message{Kind: Fetch, Round: round, Wanted: wanted})
}

func (n *Core) onFetch(m *member, msg *Message) {
	for _, part := range msg.Wanted {
		p := int(part)
		if (n.parts[p].replica.get().Exists() || n.parts[p].saved().get().Exists()) && n.rings.targetOf(p) == m {
			m.fetches.add(p, msg.Round)
		}
	}
}

func (n *Core) sendFetched(now bucket.Instant, m *member) {
	f := &m.fetches
	if len(f.order) == 0 || !m.hasRoom() {
		return
	}
	n.backlog.moveAwaitedFirst(f.order)
	k := n.bulkPacker(now, m, Handoff)
	drainQueue(m, &f.order, k, func(p int) {
		if round := f.rounds[p]; round > 0 {
			k.add(n.exportFetched(now, p, round)...)
		}
		delete(f.rounds, p)
	})
	if len(f.order) == 0 {
		*f = fetchQueue{} // an idle node keeps no buffers
	}
}

// exportFetched exports the local replica of p, or else its saved buckets, if any.
func (n *Core) exportFetched(now bucket.Instant, p int, round uint64) []Parcel {
	q, from := &n.parts[p], inReplicas
	if q.isReplicaSplit() {
		n.stashReplica(now, p)
	}
	switch {
	case q.state != absent, !q.replica.get().Exists() && !q.saved().get().Exists():
		return nil
	case !q.replica.get().Exists():
		from = inSaved
	}
	return n.exportTransfer(now, from, Handoff, handoffParcel(ring.Partition(p), round, true))
}

// isReplicaSplit reports whether a failover needs the saved buckets together with the replica. A
// restarted heir has the full replica on disk, and only the later changes in memory.
func (q *partition) isReplicaSplit() bool {
	r := q.replica.get()
	return r.isOrphaned() && r.FullSeq() == 0 && q.saved().get().mayComplete(r.description, copyFloor{Announced: q.floor.get().announced})
}

// recordArrival schedules a claim round after stale buckets of p, which confer no ownership,
// arrive.
func (n *Core) recordArrival(now bucket.Instant, p int) {
	c := &n.claim
	c.claimAt = now
	if n.parts[p].state != holding && len(c.arrived) < len(n.parts) {
		c.arrived = append(c.arrived, p)
	}
}

// claimEarly begins a round ahead of schedule if an awaited partition's buckets have arrived or
// views have converged. The latter applies once per view, or claims would trigger each other
// endlessly.
func (n *Core) claimEarly(now bucket.Instant) {
	c := &n.claim
	switch {
	case c.round != 0: // a round is in progress
		return
	case slices.ContainsFunc(c.arrived, n.backlog.awaited.has):
	case c.inconclusive && c.agreedEpoch != n.epoch && n.viewsAgree() && n.mayStartOrphans(now):
		c.agreedEpoch = n.epoch
	default:
		return
	}
	c.claimAt = now
	n.beginRound(now)
}
