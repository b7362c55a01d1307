package members

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/known"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// knownMembers has every peer seen, including departed ones, so that two nodes reconnect after a
// restart even if only one has the other as a seed.
type knownMembers struct {
	mu   sync.Mutex
	byID map[ring.Member]*Known // guarded by mu
	gone []*Known               // those of byID that are gone; guarded by mu

	changed chan struct{} // signaled when there is something to save
}

// A Known is the last known state of another node.
type Known struct {
	known.Member
	Boot       uint64 // 0 if loaded from the file
	IsGateway  bool
	isDraining bool
	IsGone     bool
	Since      time.Time // when the member joined, began to leave, or disappeared

	isAssigned bool // this node is one of those that probe it: see isProberOf
	isProbing  bool
	nextProbe  time.Time
}

const (
	// Beyond maxGone departed members, the oldest are forgotten.
	maxGone = known.MaxMembers

	// A saved address older than maxKnownAge may belong to another node.
	maxKnownAge = 7 * 24 * time.Hour

	// A departed member is probed every rejoinInterval, every second after rejoinSlowAfter, and not
	// after rejoinTimeout.
	rejoinInterval  = 100 * time.Millisecond
	rejoinSlowAfter = time.Minute
	rejoinTimeout   = 10 * time.Minute

	probersPerMember = 3

	// Beyond probesPerInterval departed members, each is probed less often. A refused connection
	// costs about 100 µs.
	probesPerInterval = 4
)

func (k *knownMembers) init() {
	k.byID, k.changed = map[ring.Member]*Known{}, make(chan struct{}, 1)
}

func (k *knownMembers) addSaved(members []known.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range members {
		if now.Sub(m.Seen) < maxKnownAge && k.byID[m.ID] == nil {
			k.byID[m.ID] = &Known{Member: m, IsGone: true, Since: now}
			k.gone = append(k.gone, k.byID[m.ID])
		}
	}
}

func (k *knownMembers) update(self ring.Member, old, next []gossip.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for was, is := range gossip.PairByID(old, next) {
		switch {
		case is < 0:
			m := k.byID[old[was].ID]
			m.IsGone, m.Since, m.Seen = true, now, now
			k.gone = append(k.gone, m)
		case next[is].ID != self && (was < 0 || old[was] != next[is]):
			k.record(&next[is], now)
		}
	}
	k.gone = slices.DeleteFunc(k.gone, func(m *Known) bool { return !m.IsGone })
	if len(k.gone) > maxGone {
		slices.SortFunc(k.gone, byLatestChange)
		for _, m := range k.gone[maxGone:] {
			delete(k.byID, m.ID)
		}
		k.gone = slices.Delete(k.gone, maxGone, len(k.gone))
	}
	for _, m := range k.gone {
		m.isAssigned = now.Sub(m.Since) < rejoinTimeout && isProberOf(self, next, m.ID)
	}
	wait.Signal(k.changed)
}

// The caller holds mu.
func (k *knownMembers) record(is *gossip.Member, now time.Time) {
	m := k.byID[is.ID]
	if m == nil {
		m = &Known{IsGone: true}
		k.byID[is.ID] = m
	}
	if m.IsGone || m.Boot != is.Boot || m.isDraining != is.Draining {
		m.Since = now
	}
	m.Member = known.Member{ID: is.ID, Gossip: is.Gossip, Peer: is.Peer, Seen: now}
	m.Boot, m.IsGateway, m.isDraining, m.IsGone = is.Boot, is.Gateway, is.Draining, false
}

func byLatestChange(a, b *Known) int {
	return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.ID, b.ID))
}

// all returns copies, live members first, and then by most recent change.
func (k *knownMembers) all() []Known {
	k.mu.Lock()
	defer k.mu.Unlock()
	var living, gone []Known
	for _, m := range slices.SortedFunc(maps.Values(k.byID), byLatestChange) {
		if m.IsGone {
			gone = append(gone, *m)
		} else {
			living = append(living, *m)
		}
	}
	return append(living, gone...)
}

func (k *knownMembers) forget(id ring.Member) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m := k.byID[id]; m != nil && m.IsGone {
		delete(k.byID, id)
		k.gone = slices.DeleteFunc(k.gone, func(o *Known) bool { return o == m })
	}
}

func (m *Known) needsProbe(now time.Time) bool {
	return m.isAssigned && now.Sub(m.Since) < rejoinTimeout
}

func (k *knownMembers) anyNeedsProbe(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.gone, func(m *Known) bool { return m.needsProbe(now) })
}

// takeDue returns the members to probe. The caller passes each to onProbed.
func (k *knownMembers) takeDue(now time.Time) (due []Known) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.gone {
		if m.needsProbe(now) && !m.isProbing && !now.Before(m.nextProbe) {
			m.isProbing = true
			due = append(due, *m)
		}
	}
	return due
}

func (k *knownMembers) onProbed(id ring.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	m := k.byID[id]
	if m == nil {
		return
	}
	m.isProbing, m.nextProbe = false, now.Add(time.Duration(len(k.gone)/probesPerInterval)*rejoinInterval)
	if now.Sub(m.Since) > rejoinSlowAfter {
		m.nextProbe = now.Add(time.Second)
	}
}

// isProberOf picks a departed member's probers by rendezvous hashing.
func isProberOf(self ring.Member, members []gossip.Member, gone ring.Member) bool {
	rank := func(id ring.Member) uint64 { return ring.Hash(string(gone) + "/" + string(id)) }
	mine, before := rank(self), 0
	for i := range members {
		if rank(members[i].ID) < mine {
			before++
			if before == probersPerMember {
				return false
			}
		}
	}
	return true
}
