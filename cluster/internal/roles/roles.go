// Package roles chooses the holders of a fleet from among its candidates. It has no state and no clock: each function is a result
// of the members as gossip reports them, so nodes with the same members agree.
//
// The choice only affects cost. If nodes disagree, a few more hold than were wanted. Package core keeps the promises for any set
// of holders.
//
// # Rules
//
//  1. A candidate becomes a holder at most once, and holds until its process ends.
//  2. A holder that leaves names its successor: the youngest candidate, because a deployment has just started that one. The
//     successor takes the holder's seat on the ring, and so gets exactly its partitions.
//  3. If holders are lacking, the oldest candidates are called. A node that joins then does not change who is called.
//  4. Both choices prefer the zone, and then the failure domain, with the fewest holders. If one has half of the holders, more
//     are called.
package roles

import (
	"cmp"
	"math"
	"slices"

	"github.com/noriahq/noria/cluster/gossip"
)

// AllHold is the size up to which all nodes of a fleet hold. It is also the smallest number of holders of a larger fleet.
const AllHold = 7

// Wanted returns how many holders the members should have. If fixed is more than 0, it is that number.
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
	usual := max(AllHold, int(math.Sqrt(float64(size))))
	return max(usual, min(needs, max(maxNeeds, 2*usual)))
}

// maxNeeds bounds the holders that are called for room, so that a flood of made-up keys does not make every node a holder.
const maxNeeds = 32

// Needs returns how many holders are needed if one has the given number of keys in its share of the partitions. Each of them is
// then at most 70 % full. The result is 0 if AllHold holders are enough.
func Needs(keys, maxKeys int, share float64) uint16 {
	needs := math.Ceil(float64(keys) / share / (0.7 * float64(maxKeys)))
	if needs <= AllHold {
		return 0
	}
	return uint16(min(needs, math.MaxUint16))
}

// Called returns the candidates that should become holders, apart from successors. The argument fixed is that of Wanted.
func Called(members []gossip.Member, fixed int) []gossip.Member {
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
	var called []gossip.Member
	for len(called) < lacking && len(pool) > 0 {
		called = append(called, spread.pick(&pool))
	}
	if fixed > 0 {
		return called
	}
	more, ok := spread.complete(pool)
	if !ok { // with two zones, the cluster can still survive the loss of a host
		spread.useZones = false
		more, _ = spread.complete(pool)
	}
	return append(called, more...)
}

// staying returns a member for each seat that will stay taken: the holders that do not leave or have named a successor.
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

// free returns the candidates that stay, and that no holder has named as its successor.
func free(members []gossip.Member) (candidates []gossip.Member) {
	named := map[uint64]bool{}
	for i := range members {
		if members[i].Successor != 0 {
			named[members[i].Successor] = true
		}
	}
	for _, m := range members {
		if m.Candidate && !m.Draining && (len(named) == 0 || !named[m.RunID()]) {
			candidates = append(candidates, m)
		}
	}
	return candidates
}

// byAge orders members from the oldest to the youngest.
func byAge(a, b gossip.Member) int {
	return cmp.Or(cmp.Compare(a.Boot, b.Boot), cmp.Compare(a.ID, b.ID))
}
