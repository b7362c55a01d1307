package members

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/pairs"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/ring"
)

// knownMembers has all other members that this node has seen, including those that are gone. With them two nodes find each other
// after one of them restarts, even if only one of them has the other as a seed.
type knownMembers struct {
	mu   sync.Mutex
	byID map[ring.Member]*Known // guarded by mu
	gone []*Known               // those of byID that are gone; guarded by mu

	changed chan struct{} // signaled when there is something to save

	seeds   []string  // addresses of the seeds, from Joiner.seedAddrs; guarded by mu
	seedsAt time.Time // when seeds were looked up; guarded by mu
}

// A Known is another node as this one saw it last.
type Known struct {
	known.Member
	Boot       uint64 // 0 if only an earlier run of this node has seen the member
	IsGateway  bool
	isDraining bool
	IsGone     bool
	Since      time.Time // when the member joined, began to leave, or disappeared

	isMine   bool      // it is gone, and this node is among the few that try to reach it
	isAsked  bool      // Rejoin is trying to reach it
	askAgain time.Time // when Rejoin tries again
}

const (
	// maxGone is how many gone members a node remembers. It forgets those that have been gone for the longest time.
	maxGone = known.Most

	// maxKnownAge is the greatest age of an address from a file. An older address may belong to another node.
	maxKnownAge = 7 * 24 * time.Hour

	// The other members try to reach a gone member every knockTick at first, and every second after knockSoon. They give up after
	// knockMost.
	knockTick = 100 * time.Millisecond
	knockSoon = time.Minute
	knockMost = 10 * time.Minute

	// knockers is how many members try to reach the same gone member.
	knockers = 3

	// knockAtOnce limits the attempts if many members are gone, because a refused connection takes some 100 µs. If more than
	// knockAtOnce members are gone, this node tries each of them less often.
	knockAtOnce = 4

	// seedsFor is how long looked-up addresses of seeds are used before they are looked up again.
	seedsFor = 10 * time.Second
)

func (k *knownMembers) init() {
	k.byID, k.changed = map[ring.Member]*Known{}, make(chan struct{}, 1)
}

// addSaved adds members that an earlier run of this node has saved.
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

// update records the change from one view of the node self to the next.
func (k *knownMembers) update(self ring.Member, old, next []gossip.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for was, is := range pairs.ByID(old, next) {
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
		m.isMine = now.Sub(m.Since) < knockMost && knocksFor(self, next, m.ID)
	}
	wait.Signal(k.changed)
}

// record records a member that is new or has changed. The caller holds mu.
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

// byLatestChange orders members by the time of their last change, the latest first.
func byLatestChange(a, b *Known) int {
	return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.ID, b.ID))
}

// all returns copies of all members. Living members come before gone ones, and both groups are in the order of byLatestChange.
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

// forget drops id if it is gone, so that this node does not look for it any more.
func (k *knownMembers) forget(id ring.Member) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m := k.byID[id]; m != nil && m.IsGone {
		delete(k.byID, id)
		k.gone = slices.DeleteFunc(k.gone, func(o *Known) bool { return o == m })
	}
}

// isSought reports whether this node still tries to reach m, which is gone.
func (m *Known) isSought(now time.Time) bool { return m.isMine && now.Sub(m.Since) < knockMost }

// seeksAny reports whether this node still tries to reach some gone member.
func (k *knownMembers) seeksAny(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.gone, func(m *Known) bool { return m.isSought(now) })
}

// takeDue returns the gone members that this node has to try to reach now. The caller then passes each of them to onAsked.
func (k *knownMembers) takeDue(now time.Time) (due []Known) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.gone {
		if m.isSought(now) && !m.isAsked && !now.Before(m.askAgain) {
			m.isAsked = true
			due = append(due, *m)
		}
	}
	return due
}

// onAsked records that this node has tried to reach id, and sets the time of the next attempt.
func (k *knownMembers) onAsked(id ring.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	asked := k.byID[id]
	if asked == nil {
		return
	}
	asked.isAsked, asked.askAgain = false, now.Add(time.Duration(len(k.gone)/knockAtOnce)*knockTick)
	if now.Sub(asked.Since) > knockSoon {
		asked.askAgain = now.Add(time.Second)
	}
}

// knocksFor reports whether self is among the few members that try to reach the given gone member.
func knocksFor(self ring.Member, members []gossip.Member, gone ring.Member) bool {
	rank := func(id ring.Member) uint64 { return ring.Hash(string(gone) + "/" + string(id)) }
	mine, before := rank(self), 0
	for i := range members {
		if rank(members[i].ID) < mine {
			before++
			if before == knockers {
				return false
			}
		}
	}
	return true
}
