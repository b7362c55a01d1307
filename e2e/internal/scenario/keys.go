package scenario

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// A keyHistory is the part of a history that concerns one key.
type keyHistory struct {
	bucket.Request // the key and its settings
	checks         []keyCall
	settlements    map[string][]*Call // by ID
	isAdmitted     map[string]bool    // by ID
	placements     []Placement
	marks          []*mark
	levels         *oracle.Levels // of its ideal bucket
}

// A keyCall is a check, with its cost and decision for one key.
type keyCall struct {
	*Call
	cost     int64
	decision bucket.Decision
	losses   []loss // that may include its charge
}

// A mark is a period in which a key's holders said that its partition had lost buckets.
type mark struct {
	span
	seenAt time.Duration // the first sample that shows it
	before Placement     // the last earlier one that has a holder
}

// isDecided reports whether the decision describes the key's bucket.
func (c keyCall) isDecided() bool { return c.Err == nil && !c.decision.Degraded }

// isCharged is true of one admission per ID.
func (c keyCall) isCharged() bool { return c.isAdmitted() && !c.IsRepeat }

func (c keyCall) mayBeMissing(s span) bool {
	return slices.ContainsFunc(c.losses, func(l loss) bool { return l.missing.overlaps(s) })
}

// isLateRetry follows "A repeated settlement gets the first result for at least 2 minutes". It reports
// whether s got its response after the holder may have forgotten the result of the first attempt.
func (k *keyHistory) isLateRetry(s *Call) bool {
	return s.Err == nil && s.to-k.settlements[s.id()][0].from >= settlementMemory
}

// withDefaults applies the manual's defaults for a quota or a ban, independently of the nodes.
func withDefaults(r bucket.Request) bucket.Request {
	if r.Limit.HasBan() || r.Limit.Tokens == 0 && r.Limit.Window == bucket.None {
		r.Durability, r.AwaitsCopies = cmp.Or(r.Durability, bucket.Sync), r.ColdStart == 0
	}
	return r
}

func splitByKey(h *History) map[string]*keyHistory {
	keys := map[string]*keyHistory{}
	for i := range h.Calls {
		call := &h.Calls[i]
		for j, r := range call.Requests {
			k := keys[r.Key]
			if k == nil {
				k = &keyHistory{Request: withDefaults(r), placements: h.Placements[r.Key], settlements: map[string][]*Call{}, isAdmitted: map[string]bool{}}
				k.findMarks()
				keys[r.Key] = k
			}
			if call.IsSettlement {
				k.settlements[r.ID] = append(k.settlements[r.ID], call)
				continue
			}
			part := keyCall{Call: call, cost: r.Cost}
			if call.Err == nil {
				part.decision = call.Decisions[j]
			}
			k.checks = append(k.checks, part)
			k.isAdmitted[r.ID] = k.isAdmitted[r.ID] || r.ID != "" && call.isAdmitted()
		}
	}
	return keys
}

// findMarks ends a mark only when the partition has none, because a later one includes it.
func (k *keyHistory) findMarks() {
	byLoss := map[store.Loss]*mark{}
	for i, p := range k.placements {
		if p.Holders == 0 {
			continue
		}
		if !p.IsCold {
			for _, mark := range k.marks {
				mark.to = min(mark.to, p.At)
			}
			continue
		}
		// A node that knows of no earlier term repeats its Loss. A handoff, which leads to the next term,
		// only makes the same mark seem later.
		before := k.lastHeld(i)
		isRepeated := p.ColdSince > before.At && before.Copies&p.Holders == 0 && p.Term != before.Term+1
		if byLoss[p.Loss] == nil || isRepeated {
			byLoss[p.Loss] = &mark{from: k.placements[max(i-1, 0)].At, seenAt: p.At, before: before}
			k.marks = append(k.marks, byLoss[p.Loss])
		}
		byLoss[p.Loss].to = forever
	}
}

// lastHeld returns the last sample before the i-th in which the key had a holder.
func (k *keyHistory) lastHeld(i int) Placement {
	for _, p := range slices.Backward(k.placements[:i]) {
		if p.Holders != 0 {
			return p
		}
	}
	return Placement{}
}

// search returns the index of the first sample at or after the given time.
func (k *keyHistory) search(at time.Duration) int {
	i, _ := slices.BinarySearchFunc(k.placements, at, func(p Placement, at time.Duration) int { return cmp.Compare(p.At, at) })
	return i
}

// during returns the samples in s, and the nearest one on each side.
func (k *keyHistory) during(s span) []Placement {
	return k.placements[max(k.search(s.from+1)-1, 0):min(k.search(s.to+1)+1, len(k.placements))]
}

// involves reports whether a node was a holder, heir or next holder of the key during s. While
// the key has no holder, the last one counts.
func (k *keyHistory) involves(node nodeSet, s span) bool {
	if first := k.during(s); len(first) > 0 && first[0].Holders == 0 {
		s.from = k.lastHeld(k.search(first[0].At)).At
	}
	return slices.ContainsFunc(k.during(s), func(p Placement) bool { return (p.Copies|p.Assigned)&node != 0 })
}

// leastCost returns what an admission must still hold at the given time.
func (k *keyHistory) leastCost(c keyCall, at time.Duration) int64 {
	switch all := k.settlements[c.id()]; {
	case len(all) == 0 || at < all[0].from:
		return c.cost
	case k.Limit.Window == bucket.Concurrency:
		return 0
	}
	return settledCost
}
