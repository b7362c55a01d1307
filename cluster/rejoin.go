package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/ring"
)

// knownMembers has all other members that this node has seen, including those that are gone. With them two nodes find each other
// after one of them restarts, even if only one of them has the other as a seed.
type knownMembers struct {
	mu   sync.Mutex
	byID map[ring.Member]*knownMember // guarded by mu
	gone []*knownMember               // those of byID that are gone; guarded by mu

	changed chan struct{} // signaled when there is something to save

	seeds   []string  // addresses of the seeds, from joiner.seedAddrs; guarded by mu
	seedsAt time.Time // when seeds were looked up; guarded by mu
}

// A knownMember is another node as this one saw it last.
type knownMember struct {
	known.Member
	boot       uint64 // 0 if only an earlier run of this node has seen the member
	isGateway  bool
	isDraining bool
	isGone     bool
	since      time.Time // when the member joined, began to leave, or disappeared

	isMine   bool      // it is gone, and this node is among the few that try to reach it
	isAsked  bool      // knockForGone is trying to reach it
	askAgain time.Time // when knockForGone tries again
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
	k.byID, k.changed = map[ring.Member]*knownMember{}, make(chan struct{}, 1)
}

// addSaved adds members that an earlier run of this node has saved.
func (k *knownMembers) addSaved(members []known.Member, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range members {
		if now.Sub(m.Seen) < maxKnownAge && k.byID[m.ID] == nil {
			k.byID[m.ID] = &knownMember{Member: m, isGone: true, since: now}
			k.gone = append(k.gone, k.byID[m.ID])
		}
	}
}

// update records the changes that have led to v.
func (k *knownMembers) update(v *view, all changes, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range all {
		k.record(c, now)
	}
	k.gone = slices.DeleteFunc(k.gone, func(m *knownMember) bool { return !m.isGone })
	if len(k.gone) > maxGone {
		slices.SortFunc(k.gone, byLatestChange)
		for _, m := range k.gone[maxGone:] {
			delete(k.byID, m.ID)
		}
		k.gone = slices.Delete(k.gone, maxGone, len(k.gone))
	}
	for _, m := range k.gone {
		m.isMine = now.Sub(m.since) < knockMost && v.knocksFor(m.ID)
	}
	signal(k.changed)
}

// record records one change. The caller holds mu.
func (k *knownMembers) record(c change, now time.Time) {
	is := c.is
	if is == nil {
		m := k.byID[c.was.ID]
		m.isGone, m.since, m.Seen = true, now, now
		k.gone = append(k.gone, m)
		return
	}
	if is.peer == nil {
		return
	}
	m := k.byID[is.ID]
	if m == nil {
		m = &knownMember{isGone: true}
		k.byID[is.ID] = m
	}
	if m.isGone || m.boot != is.Boot || m.isDraining != is.Draining {
		m.since = now
	}
	m.Member = known.Member{ID: is.ID, Gossip: is.Gossip, Peer: is.Member.Peer, Seen: now}
	m.boot, m.isGateway, m.isDraining, m.isGone = is.Boot, is.Gateway, is.Draining, false
}

// byLatestChange orders members by the time of their last change, the latest first.
func byLatestChange(a, b *knownMember) int {
	return cmp.Or(b.since.Compare(a.since), cmp.Compare(a.ID, b.ID))
}

// all returns copies of all members. Living members come before gone ones, and both groups are in the order of byLatestChange.
func (k *knownMembers) all() []knownMember {
	k.mu.Lock()
	defer k.mu.Unlock()
	var living, gone []knownMember
	for _, m := range slices.SortedFunc(maps.Values(k.byID), byLatestChange) {
		if m.isGone {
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
	if m := k.byID[id]; m != nil && m.isGone {
		delete(k.byID, id)
		k.gone = slices.DeleteFunc(k.gone, func(o *knownMember) bool { return o == m })
	}
}

// isSought reports whether this node still tries to reach m, which is gone.
func (m *knownMember) isSought(now time.Time) bool { return m.isMine && now.Sub(m.since) < knockMost }

// seeksAny reports whether this node still tries to reach some gone member.
func (k *knownMembers) seeksAny(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.gone, func(m *knownMember) bool { return m.isSought(now) })
}

// takeDue returns the gone members that this node has to try to reach now. The caller then passes each of them to onAsked.
func (k *knownMembers) takeDue(now time.Time) (due []knownMember) {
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
	if now.Sub(asked.since) > knockSoon {
		asked.askAgain = now.Add(time.Second)
	}
}

// knocksFor reports whether this node is among the few members of v that try to reach the given gone member.
func (v *view) knocksFor(gone ring.Member) bool {
	rank := func(m *member) uint64 { return ring.Hash(string(gone) + "/" + string(m.ID)) }
	mine, before := rank(v.members[v.self]), 0
	for _, m := range v.members {
		if rank(m) < mine {
			if before++; before == knockers {
				return false
			}
		}
	}
	return true
}

// loadKnown reads Config.Known. If the file cannot be read, the node starts without it.
func (j *joiner) loadKnown() {
	if j.config.Known == nil {
		return
	}
	members, err := j.config.Known.Load()
	if err != nil {
		j.log.Warn("the members of the last run cannot be read, going on without them", "err", err)
	}
	j.known.addSaved(members, time.Now())
}

// saveKnown saves the members in Config.Known whenever they change, until ctx ends.
func (j *joiner) saveKnown(ctx context.Context) error {
	if j.config.Known == nil {
		return nil
	}
	hasFailed := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-j.known.changed:
		}
		var members []known.Member
		for _, m := range j.known.all() {
			if !m.isGone {
				m.Seen = time.Now()
			}
			members = append(members, m.Member)
		}
		err := j.config.Known.Save(members)
		if err != nil && !hasFailed { // one line is enough for a folder that is not writable
			j.log.Info("members are not saved for the next start", "err", err)
		}
		hasFailed = err != nil
	}
}

// joinKnown joins through a member that this node or an earlier run of it has known, and reports whether it could. If some hosts
// do not respond, that takes up to greetWait. Refused connections take no time. An error wraps ErrNameTaken.
func (j *joiner) joinKnown(ctx context.Context, g *gossip.Gossip) (bool, error) {
	members := j.known.all()
	if len(members) == 0 {
		return false, nil
	}
	greeting, cancel := context.WithTimeout(ctx, greetWait)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()
	answers := make(chan *knownMember, len(members))
	for i := range members {
		crash.Go(ctx, &tasks, func() {
			if _, ok := j.greetMember(greeting, &members[i]); ok {
				answers <- &members[i]
				return
			}
			answers <- nil
		})
	}
	for range members {
		m := <-answers
		if m == nil {
			continue
		}
		err := g.Meet(ctx, m.Gossip)
		if err == nil {
			j.log.Info("joined by a member that this node knew before", "peer", m.ID)
			return true, nil
		}
		if errors.Is(err, ErrNameTaken) {
			return false, err
		}
		j.log.Warn("a member that this node knew before answers, and cannot be joined", "peer", m.ID, "err", err)
	}
	return false, nil
}

// greetMember asks the node at m's address for its name. It reports whether the node is m, in this run or another one.
func (j *joiner) greetMember(ctx context.Context, m *knownMember) (boot uint64, ok bool) {
	h, err := j.config.Transport.Greet(ctx, m.Peer)
	return h.Boot, err == nil && h.ID == m.ID && h.Label == j.config.Label
}

// knockForGone tries to reach gone members at their last addresses, until ctx ends, and joins those that were started again.
func (j *joiner) knockForGone(ctx context.Context, g *gossip.Gossip) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	tick := time.NewTicker(knockTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		if j.view.Load() == nil || j.leaving.Load() {
			continue
		}
		for _, m := range j.known.takeDue(time.Now()) {
			crash.Go(ctx, &asking, func() {
				j.joinRestarted(ctx, g, &m)
				j.known.onAsked(m.ID, time.Now())
			})
		}
	}
}

// joinRestarted joins m if it was started again, or is reachable again.
func (j *joiner) joinRestarted(ctx context.Context, g *gossip.Gossip, m *knownMember) {
	ctx, cancel := context.WithTimeout(ctx, greetWait)
	defer cancel()
	boot, ok := j.greetMember(ctx, m)
	if !ok {
		j.joinSuccessor(ctx, g, m)
		return
	}
	if boot == m.boot {
		if !m.isDraining && time.Since(m.since) > greetWait { // a process that is exiting may still answer
			_ = g.Meet(ctx, m.Gossip) // the next knock tries again
		}
		return
	}
	if err := g.Meet(ctx, m.Gossip); err != nil {
		j.log.Debug("a member was started again, and cannot be joined yet", "peer", m.ID, "err", err)
		return
	}
	j.log.Info("found a member that was started again", "peer", m.ID)
}

// joinSuccessor joins the node that has replaced m at its address, if that is the address of a seed. If all nodes have the same
// single seed address, the node that takes that address has no other way to find them.
func (j *joiner) joinSuccessor(ctx context.Context, g *gossip.Gossip, m *knownMember) {
	if !slices.Contains(j.seedAddrs(ctx, g), m.Gossip) {
		return
	}
	if g.Meet(ctx, m.Gossip) == nil {
		j.log.Info("found another node at the address of a member that is gone", "peer", m.ID, "gossip", m.Gossip)
	}
}

// seedAddrs returns the addresses, IP:port, of Config.Seeds and of those that Config.FindSeeds finds. It looks them up again when they are older than
// seedsFor.
func (j *joiner) seedAddrs(ctx context.Context, g *gossip.Gossip) []string {
	k := &j.known
	k.mu.Lock()
	addrs, at := k.seeds, k.seedsAt
	k.mu.Unlock()
	if !at.IsZero() && time.Since(at) < seedsFor {
		return addrs
	}
	found, err := g.Find(ctx)
	if err != nil {
		j.log.Debug("some seeds cannot be found", "err", err)
	}
	addrs = nil
	for _, seed := range slices.Concat(found, j.config.Seeds) {
		addrs = append(addrs, lookUpSeed(ctx, seed)...)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.seeds, k.seedsAt = addrs, time.Now()
	return addrs
}

// lookUpSeed returns the addresses, IP:port, of a seed, host:port. It returns none if the host is not known.
func lookUpSeed(ctx context.Context, seed string) (addrs []string) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{seed}
	}
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // none after an error
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return addrs
}
