package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// The target of an orphan fetches its buckets from the member that has its replica or its saved buckets. No node decides on the
// partition meanwhile, so fetched buckets have no pace. Requests wait at the target, and the target names their partitions in
// its replies to the member, which sends these next. After they have arrived, one more round of claims starts the orphan.

// A fetchQueue has the partitions that a member has asked for, each of them once.
type fetchQueue struct {
	order  []int
	rounds map[int]uint64 // for each partition in order: the round of the last request; 0 if the member has claimed it since
}

// add queues p in answer to the given round. If p is queued already, it keeps its place.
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

// expire records that the member has claimed p in the given round. It would refuse parcels that answer an earlier one.
func (f *fetchQueue) expire(p int, round uint64) {
	if was, isQueued := f.rounds[p]; isQueued && was < round {
		f.rounds[p] = 0
	}
}

// sendFetch asks m for its buckets of the given orphans, first for those for which requests wait.
func (n *Core) sendFetch(now bucket.Instant, m *member, round uint64, orphans []int) {
	n.backlog.moveAwaitedFirst(orphans)
	wanted := make([]ring.Partition, len(orphans))
	for i, p := range orphans {
		wanted[i] = ring.Partition(p)
	}
	n.queueMessage(now, m, &Message{Kind: Fetch, Round: round, Wanted: wanted})
}

// onFetch queues the replicas that m asks for, if this node has them.
func (n *Core) onFetch(m *member, msg *Message) {
	for _, part := range msg.Wanted {
		p := int(part)
		if (n.parts[p].replicaTerm > 0 || n.parts[p].savedTerm > 0) && n.rings.targetOf(p) == m {
			m.fetches.add(p, msg.Round)
		}
	}
}

// sendFetched sends m the next replicas for which it has asked, within the limits.
func (n *Core) sendFetched(now bucket.Instant, m *member) {
	f := &m.fetches
	if len(f.order) == 0 || !m.hasRoom() {
		return
	}
	n.backlog.moveAwaitedFirst(f.order)
	k := n.handoffPacker(now, m)
	drainQueue(m, &f.order, k, func(p int) {
		if round := f.rounds[p]; round > 0 {
			k.add(n.cutFetched(now, p, round)...)
		}
		delete(f.rounds, p)
	})
	if len(f.order) == 0 {
		*f = fetchQueue{} // an idle node keeps no buffers
	}
}

// cutFetched returns the parcels with this node's replica of p, or else with its saved buckets. It returns none if this node has
// neither.
func (n *Core) cutFetched(now bucket.Instant, p int, round uint64) (parcels []Parcel) {
	q := &n.parts[p]
	first := Parcel{Partition: ring.Partition(p), Round: round, Stale: true}
	switch {
	case q.state != away:
	case q.replicaTerm > 0:
		first.Term, first.LostTerm = q.replicaTerm, q.coldStartIn(n.Replicas, p, q.replicaTerm).lost
		parcels = n.cutParcels(now, p, n.Replicas, first)
		parcels[0].markCold(now, n.Replicas)
		if q.replicaWhole == lastWhole {
			parcels = markLastOfHolder(parcels, first)
		}
	case q.savedTerm > 0:
		first.Term, first.FromDisk = q.savedTerm, true
		parcels = n.cutParcels(now, p, n.Saved, first)
		parcels[0].markCold(now, n.Saved)
	}
	return parcels
}

// recordArrival records that stale buckets of p have arrived. Another round has to find out whether p is an orphan.
func (n *Core) recordArrival(now bucket.Instant, p int) {
	c := &n.claim
	c.claimAt = now
	if n.parts[p].state != holding && len(c.arrived) < len(n.parts) {
		c.arrived = append(c.arrived, p)
	}
}

// claimEarly begins a round before its time, if the round can start orphans that the last one could not. There are two cases.
// The buckets of a partition for which requests wait have arrived. Or the members had different views, and all have the same one
// now. The second case counts once for each view, because the members would otherwise answer each other's claims with more claims.
func (n *Core) claimEarly(now bucket.Instant) {
	c := &n.claim
	switch {
	case c.round != 0:
		return
	case slices.ContainsFunc(c.arrived, n.backlog.awaited.has):
	case c.inconclusive && c.agreedEpoch != n.epoch && n.seesOneView() && n.mayStartOrphans(now):
		c.agreedEpoch = n.epoch
	default:
		return
	}
	c.claimAt = now
	n.beginRound(now)
}
