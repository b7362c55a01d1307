package gossip

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// A node that starts at a seed address may have no other seed than itself. It then waits
// timing.BootstrapWait to be found, and starts a new cluster, which admits every limit again. So each
// node probes its absent seeds every timing.SeedRetry, for as long as it runs. The nodes do not share
// that work, because their seeds may differ.

// seedDialTimeout bounds the pending connections to a seed that drops packets. They overlap, because
// TCP waits a second before it retransmits, which is too late for a host that has just come up.
const seedDialTimeout = time.Second

// An absentSeed is a seed address that no member advertises. It is safe for concurrent use.
type absentSeed struct {
	addr        string
	isConnected atomic.Bool // a probe has a connection, so others need none

	mu       sync.Mutex
	run      string    // the name of the last node that responded; guarded by mu
	joinedAt time.Time // the last attempt to join, or else when the seed went absent; guarded by mu
}

// SetLive tells g which members the caller considers live, because it may notice an exit seconds before
// gossip does. A seed is absent unless one of them has its address. The default is Members. The caller
// must not modify members afterward.
func (g *Gossip) SetLive(members []Member) {
	g.seeds.mu.Lock()
	defer g.seeds.mu.Unlock()
	g.seeds.live = members
	wait.Signal(g.seeds.changed)
}

// retrySeeds probes the absent seeds until ctx ends, and joins the nodes that respond.
func (g *Gossip) retrySeeds(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	var absent map[string]*absentSeed
	for clock.Sleep(ctx, timing.SeedRetry) == nil {
		fixed, found, live := g.seeds.snapshot()
		isSignaled := live != nil || len(fixed)+len(found) == 0 // no seed goes absent without a signal
		if live == nil {
			live = g.Members()
		}
		absent = absentSeeds(absent, fixed, found, live)
		isIdle := true
		for _, s := range absent {
			if !s.isAliasOf(live) {
				isIdle = false
				crash.Go(ctx, &probes, func() { g.probeSeed(ctx, s) })
			}
		}
		if isIdle && isSignaled {
			select {
			case <-ctx.Done():
			case <-g.seeds.changed:
			}
		}
	}
}

// absentSeeds returns the seeds to probe, by address, reusing those in previous. Discovered addresses
// count only if none is a member's, because a new node otherwise discovers the cluster itself.
func absentSeeds(previous map[string]*absentSeed, fixed, found []string, live []Member) map[string]*absentSeed {
	isLive := func(addr string) bool {
		return slices.ContainsFunc(live, func(m Member) bool { return m.Gossip == addr })
	}
	if slices.ContainsFunc(found, isLive) {
		found = nil
	}
	absent := map[string]*absentSeed{}
	for _, addr := range slices.Concat(fixed, found[:min(len(found), maxAddrsPerSeed)]) {
		switch {
		case isLive(addr):
		case previous[addr] != nil:
			absent[addr] = previous[addr]
		default:
			absent[addr] = &absentSeed{addr: addr, joinedAt: time.Now()}
		}
	}
	return absent
}

// probeSeed identifies the node at s, and joins it if that is due. It logs nothing if none is there.
func (g *Gossip) probeSeed(ctx context.Context, s *absentSeed) {
	w, err := g.openTransport()
	if err != nil || s.isConnected.Load() {
		return
	}
	dialing, cancel := context.WithTimeout(ctx, seedDialTimeout)
	defer cancel()
	conn, err := w.dial(dialing, s.addr)
	if err != nil {
		return
	}
	if s.isConnected.Swap(true) {
		conn.Close()
		return
	}
	defer s.isConnected.Store(false)
	greeting, cancel := context.WithTimeout(ctx, g.config.streamTimeout)
	defer cancel()
	who, _ := g.exchangeHandshakes(greeting, w, conn) // zero from a node with other keys, which joining reports
	if !s.takeJoin(who, time.Now(), g.config.RejoinInterval) || hasRun(g.Members(), who.Name) {
		return
	}
	if err := g.joinAddr(ctx, s.addr); err != nil {
		g.config.Logger.Debug("node is still missing", "peer", s.addr, "err", err)
		return
	}
	id, _, _ := parseName(who.Name) // empty if only the handshake failed
	g.config.Logger.Info("joined the node at a missing member's address", "peer", id, "gossip", s.addr)
}

// isAliasOf reports whether the last response came from one of members, as through a NAT.
func (s *absentSeed) isAliasOf(members []Member) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return hasRun(members, s.run)
}

// hasRun reports whether one of members has the given name; see nameOf.
func hasRun(members []Member, name string) bool {
	id, boot, err := parseName(name)
	return err == nil && slices.ContainsFunc(members, func(m Member) bool { return m.ID == id && m.Boot == boot })
}

// takeJoin records who has responded, and reports whether to join it. A new node is joined
// immediately. One that has met this cluster, or has rejected it, is joined once per interval.
func (s *absentSeed) takeJoin(who handshake, now time.Time, interval time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := who.Name != "" && who.Name != s.run && !who.Knows
	s.run = who.Name
	if !isNew && now.Sub(s.joinedAt) < interval {
		return false
	}
	s.joinedAt = now
	return true
}

// resolveSeeds looks up the fixed seeds whenever Join adds one, and every Config.RejoinInterval.
func (g *Gossip) resolveSeeds(ctx context.Context) {
	for {
		var lookups sync.WaitGroup
		for _, seed := range g.seeds.fixed() {
			crash.Go(ctx, &lookups, func() {
				addrs, err := resolveSeed(ctx, seed)
				if err != nil { // a stopped container may return at its last address
					g.config.Logger.Debug("cannot resolve some seeds", "err", err)
					return
				}
				g.seeds.recordResolved(seed, addrs)
			})
		}
		lookups.Wait()
		select {
		case <-ctx.Done():
			return
		case <-g.seeds.added:
		case <-time.After(g.config.RejoinInterval):
		}
	}
}
