// Package roles chooses holders from the candidates (RoleAuto gateways). Its functions are pure, so
// nodes with the same members agree. Disagreement only costs a few extra holders; package core is
// safe with any set.
//
// # Rules
//
//  1. A promoted candidate holds until its process exits.
//  2. A leaving holder names the newest candidate as its successor, because a rollout has just
//     started that one. The successor takes its seat (ring position), and so exactly its
//     partitions.
//  3. If holders are lacking, the oldest candidates are selected, so joins do not change the choice.
//  4. Both choices prefer the zone, then the failure domain, with the fewest holders. If one has
//     half of them, more are selected.
package roles

import (
	"cmp"
	"math"
	"slices"

	"github.com/noriahq/noria/cluster/gossip"
)

// MinHolders is the minimum holder count. In smaller clusters all nodes hold.
const MinHolders = 7

// Wanted returns the desired holder count. A positive fixed overrides the automatic count.
func Wanted(members []gossip.Member, fixed int) int {
	if fixed > 0 {
		return fixed
	}
	size, needs := 0, 0
	for i := range members {
		if !members[i].Draining {
			size++
		}
		needs = max(needs, int(members[i].Needs))
	}
	usual := max(MinHolders, int(math.Sqrt(float64(size))))
	return max(usual, min(needs, max(maxNeeds, 2*usual)))
}

// maxNeeds keeps a flood of invented keys from promoting every node.
const maxNeeds = 32

// Needs estimates how many holders the cluster needs so that each is at most 70% full, from one
// holder's key count and share of the partitions. It returns 0 if MinHolders suffice.
func Needs(keys, maxKeys int, share float64) uint16 {
	needs := math.Ceil(float64(keys) / share / (0.7 * float64(maxKeys)))
	if needs <= MinHolders {
		return 0
	}
	return uint16(min(needs, math.MaxUint16))
}

// Selected returns the candidates to promote, apart from successors. fixed is as in Wanted.
func Selected(members []gossip.Member, fixed int) []gossip.Member {
	spread, lacking := newSpread(), Wanted(members, fixed)
	for _, m := range staying(members) {
		spread.add(m)
		lacking--
	}
	if lacking <= 0 && (fixed > 0 || spread.survivesLoss()) {
		return nil
	}
	pool := free(members)
	slices.SortFunc(pool, byAge)
	var selected []gossip.Member
	for len(selected) < lacking && len(pool) > 0 {
		selected = append(selected, spread.pick(&pool))
	}
	if fixed > 0 {
		return selected
	}
	more, ok := spread.complete(pool)
	if !ok { // with two zones, the cluster can still survive the loss of a host
		spread.useZones = false
		more, _ = spread.complete(pool)
	}
	return append(selected, more...)
}

// staying returns one holder per seat that will remain occupied.
func staying(members []gossip.Member) (holders []gossip.Member) {
	for _, m := range members {
		if m.Gateway {
			continue
		}
		if next, ok := successorOf(members, m); ok && next.Candidate || !ok && !m.Draining {
			holders = append(holders, m)
		}
	}
	return holders
}

// free returns the candidates that are neither leaving nor successors.
func free(members []gossip.Member) (candidates []gossip.Member) {
	named := map[uint64]bool{}
	for i := range members {
		if members[i].Successor != 0 {
			named[members[i].Successor] = true
		}
	}
	for _, m := range members {
		if m.Candidate && !m.Draining && (len(named) == 0 || !named[m.IncarnationID()]) {
			candidates = append(candidates, m)
		}
	}
	return candidates
}

// byAge sorts oldest first.
func byAge(a, b gossip.Member) int {
	return cmp.Or(cmp.Compare(a.Boot, b.Boot), cmp.Compare(a.ID, b.ID))
}
