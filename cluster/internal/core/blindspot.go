package core

import (
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A blindSpot is a stall of this node, during which a quorum may have replaced its copies (rule 19
// in doc.go). Normally one of that quorum tells it afterward. If they all exit first, nobody knows
// whether the copies are outdated.
//
// A node that ran but heard nobody keeps trusting its copies, because that is how failed hosts look.
type blindSpot struct {
	activeAt bucket.Instant // when this node last ran
	endedAt  bucket.Instant
	unheard  []Incarnation // the voters that ran before the stall and have not responded since; nil unless a quorum
	quorum   int
	forced   uint64 // of the voter set before the stall
	ownTerms []Term // of each partition's buckets during the stall. The sender of later buckets vouches for them
}

// noticeBlindSpot begins a blind spot if this node has not run for Config.Fence. It must precede
// every change of the voters.
func (n *Core) noticeBlindSpot(now bucket.Instant) {
	b := &n.blindSpot
	before := b.activeAt
	b.activeAt = now
	if now.Sub(before) < n.Fence || n.Gateway {
		return
	}
	b.endedAt = now
	b.ownTerms = make([]Term, len(n.parts))
	for p := range n.parts {
		if q := &n.parts[p]; q.state != absent {
			b.ownTerms[p] = q.ownTerm
		}
	}
	if b.unheard != nil {
		return
	}
	for _, m := range n.order {
		if n.voters.Votes(m.id) && n.IsResponsive(before, m.id) {
			b.unheard = append(b.unheard, Incarnation{ID: m.id, Boot: m.boot})
		}
	}
	b.quorum, b.forced = n.Size()/2+1, n.roster.Set().Forced
	b.endWithoutQuorum()
}

// onInformed records that r has responded to a message, or has passed on its copies, at the given time.
func (b *blindSpot) onInformed(at bucket.Instant, r Incarnation) {
	if b.unheard != nil && at >= b.endedAt {
		b.unheard = slices.DeleteFunc(b.unheard, func(o Incarnation) bool { return o == r })
		b.endWithoutQuorum()
	}
}

func (b *blindSpot) endWithoutQuorum() {
	if len(b.unheard) < b.quorum {
		b.end()
	}
}

func (b *blindSpot) end() { b.unheard, b.ownTerms = nil, nil }

// isOutlived reports, once, that a quorum of the unheard voters is gone, and not by consensus. Voters
// that leave by consensus pass their partitions on.
func (b *blindSpot) isOutlived(n *Core) bool {
	if b.unheard == nil {
		return false
	}
	removed, restarted := 0, 0
	for _, r := range b.unheard {
		switch m := n.members[r.ID]; {
		case m == nil && !n.voters.Votes(r.ID):
			removed++
		case m != nil && m.boot != r.Boot && n.Journal == nil:
			restarted++
		}
	}
	set := n.roster.Set()
	isByConsensus := set.Forced == b.forced && n.Size() == len(set.Voters) && restarted == 0
	isOutlived := !isByConsensus && removed+restarted >= b.quorum
	if isOutlived || isByConsensus && n.voters.ConfirmedAt(nil) >= b.endedAt {
		b.end()
	}
	return isOutlived
}

// distrustOutlivedCopies raises the watermarks, the minimum versions for a failover, above the
// copies that may be outdated. A failover then needs a newer copy, or treats the buckets as lost.
// It must precede every report and use of those copies.
func (n *Core) distrustOutlivedCopies() {
	ownTerms := n.blindSpot.ownTerms
	if !n.blindSpot.isOutlived(n) {
		return
	}
	for p, term := range ownTerms {
		q := &n.parts[p]
		if term > 0 && (q.frozen().get().Exists() || n.suspension.isActive && q.state == holding) {
			q.floor.edit().raiseWatermark(versionAt(term.next(), copies.First))
		}
		if last := q.replica.get().Newest(); q.replica.get().Exists() && q.replica.get().maybeLastCopy {
			q.floor.edit().raiseWatermark(versionAt(last.Term, last.Seq+1))
		}
	}
}
