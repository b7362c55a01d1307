package members

import (
	"context"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
)

const (
	// unlistedFor is how long all DNS results must have lacked a member before that is evidence of its exit.
	unlistedFor = 3 * time.Second

	// Gossip queries DNS every 10 s. Holders also do so every tick: for watchJoined until a new
	// holder is listed, and for watchAbsent after one disappears.
	watchJoined = 10 * time.Second
	watchAbsent = time.Minute

	// keepFormer retains a former member until the core, which lags, can report it absent.
	keepFormer = 5 * time.Second

	// cloudMapRecords is the number of records at which AWS Cloud Map truncates a DNS response.
	cloudMapRecords = 8

	// maxUnlisted bounds the probes per tick.
	maxUnlisted = 16
)

// A listing is one member's DNS history.
type listing struct {
	member     gossip.Member
	joined     time.Time
	left       time.Time // zero while it is a member
	wasListed  bool
	unlisted   time.Time // since when DNS has omitted it, or zero
	isProbing  bool
	isReported bool
}

// listings uses DNS to detect vanished hosts, which refuse no connections.
type listings struct {
	probes *probes

	isUncapped atomic.Bool // a result has had more than cloudMapRecords

	mu            sync.Mutex
	byIncarnation map[core.Incarnation]*listing // guarded by mu
	resultAt      time.Time                     // the time of the last result; guarded by mu
}

// Find calls DetectorConfig.Find, which must be set, and records its result.
func (d *Detector) Find(ctx context.Context) ([]string, error) {
	addrs, err := d.config.Find(ctx)
	d.listings.record(addrs, err, time.Now())
	return addrs, err
}

// reviewListings reports the exits of absent members that DNS has stopped listing, and that show no
// sign of life. A health-checked registry also drops members that are merely slow.
func (d *Detector) reviewListings(ctx context.Context) {
	absent := d.absent()
	d.listings.prune(absent, time.Now())
	if !d.listings.needsResult(absent, time.Now()) {
		return
	}
	_, _ = d.Find(ctx) // gossip logs errors
	for _, m := range d.listings.takeUnlisted(absent) {
		d.tasks.start(func(ctx context.Context) {
			if d.listings.onProbed(&m, d.probes.showsLife(ctx, &m) || ctx.Err() != nil) {
				d.config.Log.Info("missing member is not listed by discovery and does not respond", "peer", m.ID, "gossip", m.Gossip)
				d.exits.add(&m)
			}
		})
	}
}

func (l *listings) track(members []gossip.Member, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range members {
		inc := incarnationOf(&members[i])
		e := l.byIncarnation[inc]
		if e == nil {
			e = &listing{joined: now}
			l.byIncarnation[inc] = e
		}
		if e.isReported { // the evidence was wrong, so DNS has to list the member again before it counts
			*e = listing{joined: now}
		}
		e.member, e.left = members[i], time.Time{}
	}
}

// prune drops the incarnations that are neither members nor absent (see Core.Absent).
func (l *listings) prune(absent Incarnations, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.byIncarnation, func(inc core.Incarnation, e *listing) bool {
		if e.left.IsZero() && l.probes.byIncarnation(inc) == nil {
			e.left = now
		}
		return !e.left.IsZero() && now.Sub(e.left) > keepFormer && !absent.Has(&e.member)
	})
}

// isEvidence reports whether a DNS result's omissions can be trusted. It must be complete, list
// this node, and consist mostly of members; otherwise this node may be isolated from a quorum that
// is being redeployed. Only this node's IP version counts, because dual-stack DNS lists nodes
// twice.
func (l *listings) isEvidence(isListed map[string]bool) bool {
	self := l.probes.byID(l.probes.self)
	if self == nil || !isListed[self.Gossip] {
		return false
	}
	isSameVersion := func(addr string) bool { return strings.HasPrefix(addr, "[") == strings.HasPrefix(self.Gossip, "[") }
	listed, reached := 0, 0
	for addr := range isListed {
		if isSameVersion(addr) {
			listed++
		}
	}
	for _, m := range l.probes.all() {
		if isListed[m.Gossip] && isSameVersion(m.Gossip) {
			reached++
		}
	}
	if listed > cloudMapRecords {
		l.isUncapped.Store(true)
	}
	return (listed != cloudMapRecords || l.isUncapped.Load()) && 2*reached > listed
}

// record adds a DNS result. An error, or a result that fails isEvidence, resets the evidence so far.
func (l *listings) record(addrs []string, err error, now time.Time) {
	isListed := make(map[string]bool, len(addrs))
	for _, addr := range addrs {
		isListed[addr] = true
	}
	isEvidence := err == nil && len(addrs) < gossip.MaxFound && l.isEvidence(isListed)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resultAt = now
	for _, e := range l.byIncarnation {
		switch {
		case isListed[e.member.Gossip]:
			e.wasListed, e.unlisted = true, time.Time{}
		case !isEvidence:
			e.unlisted = time.Time{}
		case e.wasListed && e.unlisted.IsZero():
			e.unlisted = now
		}
	}
}

// needsResult reports whether a query could yield evidence.
func (l *listings) needsResult(absent Incarnations, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.byIncarnation {
		isMissed := e.isMissed(absent)
		isWatched := isMissed && now.Sub(e.left) < watchAbsent || !e.wasListed && now.Sub(e.joined) < watchJoined
		if isMissed && !e.unlisted.IsZero() || isWatched && e.member.ID != l.probes.self && l.probes.isBetweenHolders(&e.member) {
			return true
		}
	}
	return false
}

// isMissed reports whether e is an absent member whose exit DNS can still show.
func (e *listing) isMissed(absent Incarnations) bool {
	return e.wasListed && !e.isReported && !e.left.IsZero() && absent.Has(&e.member)
}

// takeUnlisted returns some of the absent members that DNS has not listed for unlistedFor. The caller
// passes each to onProbed.
func (l *listings) takeUnlisted(absent Incarnations) (members []gossip.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.byIncarnation {
		if !e.isProbing && e.isMissed(absent) && l.isUnlisted(e) && len(members) < maxUnlisted {
			e.isProbing, members = true, append(members, e.member)
		}
	}
	return members
}

// The caller holds mu.
func (l *listings) isUnlisted(e *listing) bool {
	return !e.unlisted.IsZero() && l.resultAt.Sub(e.unlisted) >= unlistedFor
}

// onProbed reports whether m counts as exited. It may have returned, or been listed, during the probe.
func (l *listings) onProbed(m *gossip.Member, mayBeAlive bool) (hasExited bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.byIncarnation[incarnationOf(m)]
	if e == nil {
		return false
	}
	e.isProbing, e.isReported = false, !mayBeAlive && !e.left.IsZero() && l.isUnlisted(e)
	return e.isReported
}
