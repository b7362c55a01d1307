package gossip

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/ring"
)

// An AddrConflict is another node that advertises this node's gossip or peer address, so messages may reach either.
type AddrConflict struct {
	ID      ring.Member
	Boot    uint64
	Address string
}

const (
	maxAddrConflicts = 64
	addrConflictTTL  = 30 * time.Second // since the last report
	confirmAfter     = 10 * time.Second // enough to detect the death of the address's previous user
)

// addrConflicts tracks reported conflicts. The other node may just be a dead previous user of the
// address, so a conflict is confirmed only if that node responded, started later than this one, or
// was reported for confirmAfter.
type addrConflicts struct {
	mu   sync.Mutex
	seen map[AddrConflict]*sighting // guarded by mu
	warn func(AddrConflict)
}

type sighting struct {
	first, last time.Time
	confirmed   bool
}

func newAddrConflicts(warn func(AddrConflict)) *addrConflicts {
	return &addrConflicts{seen: map[AddrConflict]*sighting{}, warn: warn}
}

// record notes a report of t and returns whether t is confirmed. alive confirms it immediately.
func (s *addrConflicts) record(t AddrConflict, alive bool, now time.Time) (confirmed bool) {
	confirmed, isNew := s.update(t, alive, now)
	if isNew {
		s.warn(t)
	}
	return confirmed
}

func (s *addrConflicts) update(t AddrConflict, alive bool, now time.Time) (confirmed, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire(now)
	known := s.seen[t]
	if known == nil {
		if len(s.seen) >= maxAddrConflicts {
			return alive, false
		}
		known = &sighting{first: now}
		s.seen[t] = known
	}
	known.last = now
	isNew = !known.confirmed && (alive || now.Sub(known.first) >= confirmAfter)
	known.confirmed = known.confirmed || isNew
	return known.confirmed, isNew
}

// expire requires s.mu.
func (s *addrConflicts) expire(now time.Time) {
	maps.DeleteFunc(s.seen, func(_ AddrConflict, known *sighting) bool { return now.Sub(known.last) > addrConflictTTL })
}

func (s *addrConflicts) confirmed(now time.Time) []AddrConflict {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire(now)
	var all []AddrConflict
	for t, known := range s.seen {
		if known.confirmed {
			all = append(all, t)
		}
	}
	slices.SortFunc(all, func(a, b AddrConflict) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Address, b.Address)) })
	return all
}

// AddrConflicts returns the address conflicts reported in the last 30 s, sorted by ID.
func (g *Gossip) AddrConflicts() []AddrConflict {
	g.mu.Lock()
	w := g.transport
	g.mu.Unlock()
	if w == nil {
		return nil
	}
	now := time.Now()
	for _, m := range g.roster.membersAt(w.addr(), g.config.PeerAddr) {
		_ = g.checkAddrConflict(w, m, now) // memberlist does not report unchanged members again
	}
	return g.addrConflicts.confirmed(now)
}

// checkAddrConflict records m if it shares an address with this node. It rejects a confirmed
// conflict on the gossip address, which would make membership flap.
func (g *Gossip) checkAddrConflict(w *joinTransport, m Member, now time.Time) error {
	if m.ID == g.config.ID {
		return nil
	}
	own, younger := w.addr(), m.Boot > g.config.Boot
	if m.Peer == g.config.PeerAddr {
		g.addrConflicts.record(AddrConflict{m.ID, m.Boot, m.Peer}, younger, now)
	}
	if m.Gossip != own {
		return nil
	}
	if !g.addrConflicts.record(AddrConflict{m.ID, m.Boot, own}, younger, now) {
		return nil
	}
	return addrConflictError(m.ID, own)
}

func addrConflictError(id ring.Member, addr string) error {
	return fmt.Errorf("node %s advertises this node's address, %s: each node must advertise its own", id, addr)
}

func (g *Gossip) warnAddrConflict(t AddrConflict) {
	g.logs.enqueue(slog.LevelWarn, "another node advertises this node's address, so neither is reachable; each must advertise its own",
		slog.String("peer", string(t.ID)), slog.String("address", t.Address))
}

// checkJoinPeers rejects a join through a node that advertises this node's address. It queries the
// seeds directly, because secondhand reports may describe dead nodes.
func (g *Gossip) checkJoinPeers(ctx context.Context, w *joinTransport, members []Member) error {
	own := w.addr()
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Gossip == own && m.ID != g.config.ID }) {
		return nil
	}
	for _, addr := range w.joiningAddrs() {
		who, err := g.requestHandshake(ctx, w, addr)
		if err != nil || who.Gossip != own {
			continue
		}
		id, boot, err := parseName(who.Name)
		if err != nil || id == g.config.ID {
			continue
		}
		g.addrConflicts.record(AddrConflict{id, boot, own}, true, time.Now())
		return addrConflictError(id, own)
	}
	return nil
}
