package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// seeds has the addresses that were passed to Join and those that Config.Find returned last, at most 1,000 of each.
type seeds struct {
	mu    sync.Mutex
	list  []string // passed to Join and not returned by Find; guarded by mu
	found []string // guarded by mu

	strangers map[string]string // nodes of other clusters at addresses of missing members: their names, by address; guarded by mu
	wrong     string            // text of Find's last error; guarded by mu
}

func (s *seeds) add(addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, addr := range addrs {
		if len(s.list) < seenMost && !slices.Contains(s.list, addr) && !slices.Contains(s.found, addr) {
			s.list = append(s.list, addr)
		}
	}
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

// wasFound reports whether addr is in the last result of Find, and was not passed to Join as a fixed seed.
func (s *seeds) wasFound(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.found, addr) && !slices.Contains(s.list, addr)
}

// recordFound stores the result of Find. It reports whether err differs from the previous error.
func (s *seeds) recordFound(found []string, err error) (news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := ""
	if err != nil {
		text = err.Error()
	}
	news = text != s.wrong
	s.wrong = text
	if err == nil || len(found) > 0 { // if names cannot be resolved for a while, the last addresses stay
		s.found = slices.Clone(found[:min(len(found), seenMost)])
	}
	return news
}

// Find returns the result of Config.Find, or nothing if that is nil. The node keeps the addresses and looks for missing
// nodes there until the next call.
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

// refreshFound calls Config.Find. It logs an error once, until the error changes.
func (g *Gossip) refreshFound(ctx context.Context) {
	if g.config.Find == nil {
		return
	}
	found, err := g.config.Find(ctx)
	if ctx.Err() != nil {
		return
	}
	if news := g.seeds.recordFound(found, err); news && err != nil {
		g.config.Logger.Warn("discovery failed for some sources; retrying", "err", err, "retry_in", g.config.RejoinInterval, "took", g.config.RejoinInterval)
	}
}

// rejoin tries one missing address every Config.RejoinInterval, in turn. The first attempt is at a random time within the first
// interval, and uses a random address. So nodes that start together do not all try the same address.
func (g *Gossip) rejoin(ctx context.Context) {
	interval := g.config.RejoinInterval
	if interval == Never {
		return
	}
	rng := rand.New(rand.NewPCG(g.config.Boot, uint64(len(g.config.ID))))
	wait, turn := time.Duration(rng.Int64N(int64(interval))), rng.IntN(seenMost)
	for ; ; turn++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		wait = interval
		g.refreshFound(ctx)
		addrs := g.missingAddrs()
		for range addrs {
			if addr := addrs[turn%len(addrs)]; !g.isForeign(addr, g.retryAddr(ctx, addr)) {
				break
			}
			turn++
		}
	}
}

// missingAddrs returns the addresses at which a member should be but is not: IP:port for members, and seeds as they
// were given.
func (g *Gossip) missingAddrs() []string {
	all := g.seeds.all()
	for _, m := range g.View().Missing {
		all = append(all, m.Gossip)
	}
	var addrs []string
	skip := g.roster.addrs() // this node's own is among them
	for _, addr := range all {
		if !skip[addr] {
			addrs, skip[addr] = append(addrs, addr), true
		}
	}
	return addrs
}

// retryAddr tries to join through a missing address again. It returns the error of its last attempt.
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
		switch err = g.joinAddr(ctx, ip); {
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

// mayRejoin reports whether this node may join the node at ip, an address of addr. It may always join through a seed,
// because an operator chose it. The address of a missing member may have passed to a node of another cluster with the same label,
// as happens with containers. So this node asks for an introduction, and joins in two cases: the other node has had this node as
// a member, or it is the missing member and is alone, as after a restart. If encryption is required, the keys decide which nodes
// belong to the cluster, and this check is not necessary. If a node does not introduce itself, this node tries to join it,
// so that the log names the mismatch.
func (g *Gossip) mayRejoin(ctx context.Context, addr, ip string) bool {
	if slices.Contains(g.seeds.all(), addr) || g.config.requiresEncryption() {
		return true
	}
	w, err := g.openWire()
	if err != nil {
		return false
	}
	who, err := g.requestIntroduction(ctx, w, ip)
	if err != nil {
		return errors.Is(err, errUnintroduced)
	}
	id, _, err := parseName(who.Name)
	if err != nil {
		return false
	}
	was := func(m Missing) bool { return m.Gossip == ip && m.ID == id }
	if who.Knows || who.Members <= 1 && slices.ContainsFunc(g.View().Missing, was) {
		return true
	}
	if g.seeds.recordStranger(ip, who.Name) {
		g.config.Logger.Info("a missing member's address now belongs to another cluster; not joining it", "address", ip, "peer", id)
	}
	return false
}

// recordStranger records which node is at addr, and reports whether that is new.
func (s *seeds) recordStranger(addr, name string) (news bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.strangers == nil || len(s.strangers) >= seenMost {
		s.strangers = map[string]string{}
	}
	news = s.strangers[addr] != name
	s.strangers[addr] = name
	return news
}
