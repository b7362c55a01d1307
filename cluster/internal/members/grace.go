package members

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// Under CPU starvation, gossip declares live members dead, busy holders first. Moving their keys
// would add load, so a member stays in the view while its streams are active, and can refute the
// report.

const graceCheckInterval = 100 * time.Millisecond

// gracePeriods tracks the members that gossip has dropped, but that stay in the view. Only
// Detector.Assess uses it.
type gracePeriods struct {
	links   *links
	changed chan<- struct{}
	since   map[core.Incarnation]time.Time // when gossip dropped each
	timer   *time.Timer                    // triggers the next check; may be nil
}

// extend returns gossiped plus the members that are in a grace period. All lists are sorted by ID.
// Leaving gateways get none, because gossip reports their exit like a death. A holder announces its
// exit to the core.
func (r *gracePeriods) extend(gossiped, inView []gossip.Member, now time.Time) []gossip.Member {
	if r.timer != nil {
		r.timer.Stop()
	}
	all, before := slices.Clone(gossiped), r.since
	r.since = map[core.Incarnation]time.Time{}
	for was, is := range gossip.PairByID(inView, gossiped) {
		if is >= 0 {
			continue
		}
		dropped := &inView[was]
		since := cmp.Or(before[incarnationOf(dropped)], now)
		isLeavingGateway := dropped.Draining && dropped.Gateway
		if !isLeavingGateway && now.Sub(since) < timing.MaxGracePeriod && r.links.isHeard(dropped) {
			r.since[incarnationOf(dropped)], all = since, append(all, *dropped)
		}
	}
	if len(r.since) > 0 {
		r.timer = time.AfterFunc(graceCheckInterval, func() { wait.Signal(r.changed) })
		slices.SortFunc(all, func(a, b gossip.Member) int { return cmp.Compare(a.ID, b.ID) })
	}
	return all
}
