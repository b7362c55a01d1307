package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// seeds holds up to 1,000 addresses each from Join and from the last Config.Find.
type seeds struct {
	added   chan struct{} // signaled when list grows
	changed chan struct{} // signaled when found, resolved or live is updated

	mu       sync.Mutex
	list     []string            // the fixed seeds: passed to Join and not returned by Find; guarded by mu
	found    []string            // guarded by mu
	resolved map[string][]string // the last known IP:ports of each fixed seed; guarded by mu
	live     []Member            // from SetLive, or nil; guarded by mu

	foreignNodes map[string]string // names of other clusters' nodes, by address; guarded by mu
	lastFindErr  string            // guarded by mu
}

// watch starts the signals, which are dropped until then.
func (s *seeds) watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.added, s.changed, s.resolved = make(chan struct{}, 1), make(chan struct{}, 1), map[string][]string{}
}

func (s *seeds) add(addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, addr := range addrs {
		if len(s.list) < maxMissing && !slices.Contains(s.list, addr) && !slices.Contains(s.found, addr) {
			s.list = append(s.list, addr)
			wait.Signal(s.added)
		}
	}
}

func (s *seeds) fixed() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.list)
}

func (s *seeds) discovered() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.found)
}

func (s *seeds) recordResolved(seed string, addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resolved[seed] = addrs
	wait.Signal(s.changed)
}

// snapshot returns the IP:ports of the seeds, and the members from SetLive. The caller must not modify them.
func (s *seeds) snapshot() (fixed, found []string, live []Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, addrs := range s.resolved {
		fixed = append(fixed, addrs...)
	}
	return fixed, s.found, s.live
}

func (s *seeds) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Clone(s.list)
	for _, addr := range s.found {
		if !slices.Contains(s.list, addr) {
			all = append(all, addr)
		}
	}
	return all
}

// wasFound reports whether addr was discovered rather than configured.
func (s *seeds) wasFound(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.found, addr) && !slices.Contains(s.list, addr)
}

// recordFound stores the result of Find. It reports whether err differs from the previous error.
func (s *seeds) recordFound(found []string, err error) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := ""
	if err != nil {
		text = err.Error()
	}
	changed = text != s.lastFindErr
	s.lastFindErr = text
	if err == nil || len(found) > 0 { // keep the last addresses during a DNS outage
		s.found = slices.Clone(found[:min(len(found), maxMissing)])
		wait.Signal(s.changed)
	}
	return changed
}

// Find calls Config.Find, if set, and keeps the addresses for rejoining until the next call.
func (g *Gossip) Find(ctx context.Context) ([]string, error) {
	if g.config.Find == nil {
		return nil, nil
	}
	found, err := g.config.Find(ctx)
	if ctx.Err() == nil {
		g.seeds.recordFound(found, err)
	}
	return found, err
}

// refreshFound calls Config.Find, and logs an error unless it repeats.
func (g *Gossip) refreshFound(ctx context.Context) {
	if g.config.Find == nil {
		return
	}
	found, err := g.config.Find(ctx)
	if ctx.Err() != nil {
		return
	}
	if changed := g.seeds.recordFound(found, err); changed && err != nil {
		g.config.Logger.Warn("discovery failed for some sources; retrying",
			"err", err, "retry_in", g.config.RejoinInterval)
	}
}

// rejoin looks for absent seeds and missing members until ctx ends.
func (g *Gossip) rejoin(ctx context.Context) {
	if g.config.RejoinInterval == Never {
		return
	}
	g.seeds.watch()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	crash.Go(ctx, &tasks, func() { g.resolveSeeds(ctx) })
	crash.Go(ctx, &tasks, func() { g.retrySeeds(ctx) })
	g.retryMissing(ctx)
}

// retryMissing tries one discovered address or missing member per Config.RejoinInterval, round-robin.
// A random initial delay and offset spread out nodes that start together.
func (g *Gossip) retryMissing(ctx context.Context) {
	interval := g.config.RejoinInterval
	rng := rand.New(rand.NewPCG(g.config.Boot, uint64(len(g.config.ID))))
	pause, turn := time.Duration(rng.Int64N(int64(interval))), rng.IntN(maxMissing)
	for ; ; turn++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = interval
		g.refreshFound(ctx)
		addrs := g.missingAddrs(g.seeds.discovered())
		for range addrs {
			if addr := addrs[turn%len(addrs)]; !g.isForeign(addr, g.retryAddr(ctx, addr)) {
				break
			}
			turn++
		}
	}
}

// Rejoin tries all absent seeds and missing members concurrently, instead of one per
// Config.RejoinInterval. It blocks for up to Config.streamTimeout after calling Config.Find. View then
// lists any members that it found.
func (g *Gossip) Rejoin(ctx context.Context) {
	if g.waitStarted(ctx) != nil {
		return
	}
	g.refreshFound(ctx)
	ctx, cancel := context.WithTimeout(ctx, g.config.streamTimeout)
	defer cancel()
	var tasks sync.WaitGroup
	for _, addr := range g.missingAddrs(g.seeds.all()) {
		crash.Go(ctx, &tasks, func() { _ = g.retryAddr(ctx, addr) }) // it logs the error
	}
	tasks.Wait()
}

// missingAddrs returns the absent ones among seeds, and the addresses of missing members.
func (g *Gossip) missingAddrs(seeds []string) []string {
	all := slices.Clone(seeds)
	for _, m := range g.View().Missing {
		all = append(all, m.Gossip)
	}
	var addrs []string
	skip := g.roster.addrs() // includes this node
	for _, addr := range all {
		if !skip[addr] {
			addrs, skip[addr] = append(addrs, addr), true
		}
	}
	return addrs
}

// retryAddr tries to rejoin through addr and returns the last error.
func (g *Gossip) retryAddr(ctx context.Context, addr string) error {
	ips, err := resolveSeed(ctx, addr)
	if err != nil {
		g.config.Logger.Debug("cannot resolve seed", "peer", addr, "err", err)
		return err
	}
	for _, ip := range ips {
		if ip == g.Addr() || g.roster.addrs()[ip] || !g.mayRejoin(ctx, addr, ip) {
			continue
		}
		count := len(g.Members())
		switch err = g.joinAddr(ctx, ip); {
		case err == nil && len(g.Members()) == count: // a member's Config.SharedPort, or another alias
			return nil
		case err == nil:
			g.config.Logger.Info("reconnected to a missing node", "peer", ip)
			return nil
		case ctx.Err() != nil:
			return err
		default:
			g.config.Logger.Debug("node is still missing", "peer", ip, "err", err)
		}
	}
	return err
}

// mayRejoin reports whether to join the node at ip, resolved from addr. Seeds are trusted, and
// required encryption keeps other clusters out. Otherwise, another cluster with the same label may
// have reused the address, as happens with containers. So the handshake must show that the peer
// knows this node, or is the missing member, restarted alone. A peer that fails the handshake is
// tried anyway, so that the mismatch is logged.
func (g *Gossip) mayRejoin(ctx context.Context, addr, ip string) bool {
	if slices.Contains(g.seeds.all(), addr) || g.config.requiresEncryption() {
		return true
	}
	w, err := g.openTransport()
	if err != nil {
		return false
	}
	who, err := g.requestHandshake(ctx, w, ip)
	if err != nil {
		return errors.Is(err, errNoHandshake)
	}
	id, _, err := parseName(who.Name)
	if err != nil {
		return false
	}
	was := func(m Missing) bool { return m.Gossip == ip && m.ID == id }
	if who.Knows || who.Members <= 1 && slices.ContainsFunc(g.View().Missing, was) {
		return true
	}
	if g.seeds.recordForeignNode(ip, who.Name) {
		g.config.Logger.Info("a missing member's address now belongs to another cluster; not joining it", "address", ip, "peer", id)
	}
	return false
}

// recordForeignNode reports whether the node at addr has changed.
func (s *seeds) recordForeignNode(addr, name string) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.foreignNodes == nil || len(s.foreignNodes) >= maxMissing {
		s.foreignNodes = map[string]string{}
	}
	changed = s.foreignNodes[addr] != name
	s.foreignNodes[addr] = name
	return changed
}
