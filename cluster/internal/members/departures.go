package members

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
)

// maxAbsentProbes bounds the probes of absent members per tick.
const maxAbsentProbes = 16

// departures tracks the members that gossip dropped without evidence of their exit. They get no more
// requests, so only probes can show that they have exited since.
type departures struct {
	probes *probes
	links  *links

	mu            sync.Mutex
	byIncarnation map[core.Incarnation]*departure // guarded by mu
}

type departure struct {
	member           gossip.Member
	via              protocol.Endpoint // its relay, if the direct link was broken
	leftAt, probedAt time.Time
	hasExited        bool // not reported yet
}

// reviewDepartures probes the absent members (see Core.Absent), and reports their exits.
//
// They may have handed off behind a network partition that has just healed. Removing their votes
// would then give this node a second quorum beside their successors, so it first looks for those.
func (d *Detector) reviewDepartures(ctx context.Context) {
	absent := d.absent()
	for _, m := range d.departed.takeDue(absent, time.Now()) {
		d.exits.suspectAbsent(&m, d.departed.onExit)
	}
	exited := d.departed.exitedAmong(absent)
	if len(exited) == 0 {
		return
	}
	d.probes.gossip.Rejoin(ctx)
	isNew := func(m gossip.Member) bool { return d.probes.byIncarnation(incarnationOf(&m)) == nil }
	if ctx.Err() == nil && !slices.ContainsFunc(d.probes.gossip.Members(), isNew) { // otherwise the view must change first
		d.exits.add(exited...)
	}
}

// track records the change from the current members to next. Call it before probes.members changes,
// while the links to departing members are still known.
func (d *departures) track(next []gossip.Member, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	current := d.probes.all()
	for was, is := range gossip.PairByID(current, next) {
		if is >= 0 {
			delete(d.byIncarnation, incarnationOf(&next[is]))
		} else if m := &current[was]; !m.Gateway || d.probes.isHolder() { // holders tell the gateways, which are many
			d.byIncarnation[incarnationOf(m)] = &departure{member: *m, via: d.links.relayOf(m), leftAt: now}
		}
	}
}

func (d *departures) remove(exited Incarnations) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for inc := range exited {
		delete(d.byIncarnation, inc)
	}
}

// relayOf extends links.relayOf to former members, whose direct link may still refuse connections.
func (d *departures) relayOf(m *gossip.Member) protocol.Endpoint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.byIncarnation[incarnationOf(m)]; e != nil && d.probes.byID(e.via.ID) != nil {
		return e.via
	}
	return d.links.relayOf(m)
}

// takeDue returns the absent members to probe: holders first, and the least recently probed first.
// It drops old entries that are not absent.
func (d *departures) takeDue(absent Incarnations, now time.Time) (members []gossip.Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.byIncarnation, func(_ core.Incarnation, e *departure) bool {
		return now.Sub(e.leftAt) > keepFormer && !absent.Has(&e.member)
	})
	var holders, gateways []*departure
	for _, e := range slices.SortedFunc(maps.Values(d.byIncarnation), func(a, b *departure) int { return a.probedAt.Compare(b.probedAt) }) {
		switch {
		case e.hasExited || !absent.Has(&e.member) || now.Sub(e.probedAt) < d.probes.scale(time.Second/2):
		case e.member.Gateway:
			gateways = append(gateways, e)
		default:
			holders = append(holders, e)
		}
	}
	due := slices.Concat(holders, gateways)
	for _, e := range due[:min(len(due), maxAbsentProbes)] {
		e.probedAt, members = now, append(members, e.member)
	}
	return members
}

func (d *departures) onExit(m *gossip.Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.byIncarnation[incarnationOf(m)]; e != nil {
		e.hasExited = true
	}
}

func (d *departures) exitedAmong(absent Incarnations) (members []*gossip.Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.byIncarnation {
		if e.hasExited && absent.Has(&e.member) {
			members = append(members, &e.member)
		}
	}
	return members
}

// leavers returns the draining holders that have just left. Without evidence of their
// exit, the core waits out their fences before any failover.
func (d *departures) leavers(now time.Time) (members []gossip.Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.byIncarnation {
		if e.member.Draining && d.probes.isBetweenHolders(&e.member) && now.Sub(e.leftAt) <= timing.MinDetection {
			members = append(members, e.member)
		}
	}
	return members
}
