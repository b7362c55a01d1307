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

// A Twin is another node that advertises an address of this one, for gossip or for checks. A message to that address
// reaches either of the two.
type Twin struct {
	ID      ring.Member
	Boot    uint64
	Address string
}

const (
	twinsMost = 64               // largest number of remembered twins
	twinFor   = 30 * time.Second // a twin that was not reported for this time is forgotten
	twinSure  = 10 * time.Second // the time within which others notice the death of a node whose address this node has taken over
)

// twins records the twins that this node has heard of. A node that is reported at this node's address may be dead: it may have
// had the address before, and its death has not been noticed yet. A twin is confirmed if it has answered, if it is younger than
// this node, or if it has been reported for longer than twinSure.
type twins struct {
	mu   sync.Mutex
	seen map[Twin]*sighting // guarded by mu
	warn func(Twin)
}

type sighting struct {
	first, last time.Time
	sure        bool
}

func newTwins(warn func(Twin)) *twins { return &twins{seen: map[Twin]*sighting{}, warn: warn} }

// record records a report of t at now, and returns whether t is confirmed. If the argument alive is true, t is confirmed at once.
func (s *twins) record(t Twin, alive bool, now time.Time) (sure bool) {
	sure, news := s.update(t, alive, now)
	if news {
		s.warn(t)
	}
	return sure
}

func (s *twins) update(t Twin, alive bool, now time.Time) (sure, news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire(now)
	known := s.seen[t]
	if known == nil {
		if len(s.seen) >= twinsMost {
			return alive, false
		}
		known = &sighting{first: now}
		s.seen[t] = known
	}
	known.last = now
	news = !known.sure && (alive || now.Sub(known.first) >= twinSure)
	known.sure = known.sure || news
	return known.sure, news
}

// expire removes the twins that were not reported for twinFor. s.mu is held.
func (s *twins) expire(now time.Time) {
	maps.DeleteFunc(s.seen, func(_ Twin, known *sighting) bool { return now.Sub(known.last) > twinFor })
}

// confirmed returns the confirmed twins, sorted by ID.
func (s *twins) confirmed(now time.Time) []Twin {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire(now)
	var all []Twin
	for t, known := range s.seen {
		if known.sure {
			all = append(all, t)
		}
	}
	slices.SortFunc(all, func(a, b Twin) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Address, b.Address)) })
	return all
}

// Twins returns the nodes that advertise an address of this one and were reported in the last 30 s. They are sorted by
// ID.
func (g *Gossip) Twins() []Twin {
	g.mu.Lock()
	w := g.wire
	g.mu.Unlock()
	if w == nil {
		return nil
	}
	now := time.Now()
	for _, m := range g.roster.membersAt(w.addr(), g.config.PeerAddr) {
		_ = g.checkTwin(w, m, now) // memberlist does not report unchanged members again
	}
	return g.twins.confirmed(now)
}

// checkTwin records m if it is a twin. It returns an error if m is confirmed and has this node's gossip address: such a
// node is refused, because it would otherwise join and vanish again and again.
func (g *Gossip) checkTwin(w *wire, m Member, now time.Time) error {
	if m.ID == g.config.ID {
		return nil
	}
	own, younger := w.addr(), m.Boot > g.config.Boot
	if m.Peer == g.config.PeerAddr {
		g.twins.record(Twin{m.ID, m.Boot, m.Peer}, younger, now)
	}
	if m.Gossip != own {
		return nil
	}
	if !g.twins.record(Twin{m.ID, m.Boot, own}, younger, now) {
		return nil
	}
	return errTwin(m.ID, own)
}

// TwinAdvice is the advice to operators about a Twin.
//
// Deprecated: cluster.Status.Problems has the advice that fits the program.
const TwinAdvice = "set --advertise-peer, or --advertise-gossip, on both to the address at which others reach them"

func errTwin(id ring.Member, addr string) error {
	return fmt.Errorf("node %s advertises this node's address, %s: each node must advertise its own", id, addr)
}

// warnOfTwin logs that t is confirmed. It is not called again for t until t has been forgotten.
func (g *Gossip) warnOfTwin(t Twin) {
	g.journal.enqueue(slog.LevelWarn, "another node advertises this node's address, so neither is reachable; each must advertise its own",
		slog.String("peer", string(t.ID)), slog.String("address", t.Address))
}

// checkJoinPeers returns an error if this node is joining through a node that advertises the same address. It asks these nodes
// themselves, because a node that others report at this address may be dead.
func (g *Gossip) checkJoinPeers(ctx context.Context, w *wire, members []Member) error {
	own := w.addr()
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Gossip == own && m.ID != g.config.ID }) {
		return nil
	}
	for _, addr := range w.joiningAddrs() {
		who, err := g.requestIntroduction(ctx, w, addr)
		if err != nil || who.Gossip != own {
			continue
		}
		id, boot, err := parseName(who.Name)
		if err != nil || id == g.config.ID {
			continue
		}
		g.twins.record(Twin{id, boot, own}, true, time.Now())
		return errTwin(id, own)
	}
	return nil
}
