package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/pairs"
)

// Gossip reports living members as dead if the fleet is short of processor time, and the busy holders first. Moving their keys would
// make the fleet busier still. So a member stays in the view while it is heard on its streams. Meanwhile it refutes the report.

const (
	// reprieveTick is how often a node checks whether such a member is still heard.
	reprieveTick = 100 * time.Millisecond

	// maxReprieve is how long such a member stays at most. After that its gossip is broken, and not just slow.
	maxReprieve = 30 * time.Second
)

// reprieves has the members that stay in the view although gossip has dropped them. Only membership.watchMembers uses it.
type reprieves struct {
	since map[core.Run]time.Time // when gossip dropped each
	due   <-chan time.Time       // has a value when they must be checked again; nil if there are none
}

// withReprieved returns the given members of gossip, and those others of the present view that are still heard. Both lists are
// sorted by ID. A member that leaves gets no reprieve, because gossip reports its end in the same way as a death.
func (m *membership) withReprieved(members []gossip.Member) []gossip.Member {
	v, before := m.view.Load(), m.reprieves.since
	if m.reprieves = (reprieves{}); v == nil {
		return members
	}
	all, now := slices.Clone(members), time.Now()
	for was, is := range pairs.ByID(v.gossiped, members) {
		if is >= 0 {
			continue
		}
		dropped := v.gossiped[was]
		run := core.Run{ID: dropped.ID, Boot: dropped.Boot}
		since := cmp.Or(before[run], now)
		if dropped.Draining || now.Sub(since) >= maxReprieve ||
			!withCore(&m.driver, func(c *core.Core) bool { return c.Hears(m.now(), run.ID) }) {
			continue
		}
		if m.reprieves.since == nil {
			m.reprieves = reprieves{since: map[core.Run]time.Time{}, due: time.After(reprieveTick)}
		}
		m.reprieves.since[run], all = since, append(all, dropped)
	}
	slices.SortFunc(all, func(a, b gossip.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}
