package scenario

import (
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A Bug is a known defect of the product. It is no excuse: Check reports its violations unless told
// otherwise, and a script in testdata expects each one. Delete it here when it is fixed.
type Bug string

// The known bugs. The methods below describe them.
const (
	InheritedFence Bug = "inherited-fence"
	BlockedLane    Bug = "blocked-lane"
)

// KnownBugs returns all of them.
func KnownBugs() []Bug { return []Bug{InheritedFence, BlockedLane} }

func (m *model) tolerates(b Bug) bool { return slices.Contains(m.tolerated, b) }

// inheritsFence: a node that joined shortly before the end of s waits out the fence of a member that
// departed before s, and that delays a failover.
func (m *model) inheritsFence(s span) bool {
	joinedAt := m.next(max(s.to-2*fenceTime, m.next(0, is(replicated))+1), is(admitted))
	return m.tolerates(InheritedFence) && !m.State && joinedAt <= s.to && m.next(0, is(Stop, Kill, Partition)) < s.from
}

// isBehindBlockedCall: a holder serves each peer's sync requests in order, so one that waits for a
// failed heir also delays those for keys with healthy heirs.
func (m *model) isBehindBlockedCall(c *Call) bool {
	syncHolders := func(o *Call) (all nodeSet) {
		for _, r := range filter(o.Requests, func(r bucket.Request) bool { return r.Durability == bucket.Sync }) {
			for _, p := range m.keys[r.Key].during(c.span) {
				all |= p.Holders
			}
		}
		return all &^ m.setOf(c.Node)
	}
	return m.tolerates(BlockedLane) && slices.ContainsFunc(m.Calls, func(o Call) bool {
		return o.Node == c.Node && o.overlaps(c.span) && syncHolders(&o)&syncHolders(c) != 0 && m.isTouched(&o, o.span)
	})
}
