package scenario

import "slices"

// A Bug is a known defect of the product. It is no excuse: Check reports its violations unless told
// otherwise, and a script in testdata expects each one. Delete it here when it is fixed.
type Bug string

// The known bugs. The methods below describe them.
const (
	InheritedFence Bug = "inherited-fence"
)

// KnownBugs returns all of them.
func KnownBugs() []Bug { return []Bug{InheritedFence} }

func (m *model) tolerates(b Bug) bool { return slices.Contains(m.tolerated, b) }

// inheritsFence: a node that joined shortly before the end of s waits out the fence of a member that
// departed before s, and that delays a failover.
func (m *model) inheritsFence(s span) bool {
	joinedAt := m.next(max(s.to-2*fenceTime, m.next(0, is(replicated))+1), is(admitted))
	return m.tolerates(InheritedFence) && !m.State && joinedAt <= s.to && m.next(0, is(Stop, Kill, Partition)) < s.from
}
