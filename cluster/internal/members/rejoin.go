package members

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/ring"
)

// OnView records the change from one view to the next. Both lists are sorted by ID.
func (j *Joiner) OnView(old, next []gossip.Member) {
	j.known.update(j.config.Self, old, next, time.Now())
	wait.Signal(j.hasNewView)
}

// Known returns the other members that this node has seen, including those that are gone.
func (j *Joiner) Known() map[ring.Member]Known {
	byID := map[ring.Member]Known{}
	for _, m := range j.known.all() {
		byID[m.ID] = m
	}
	return byID
}

// Forget stops the search for id, if that member is gone.
func (j *Joiner) Forget(id ring.Member) { j.known.forget(id) }

// LoadKnown reads JoinerConfig.Known. If the file cannot be read, the node starts without it.
func (j *Joiner) LoadKnown() {
	if j.config.Known == nil {
		return
	}
	members, err := j.config.Known.Load()
	if err != nil {
		j.log.Warn("cannot read the saved member list; ignoring it", "err", err)
	}
	j.known.addSaved(members, time.Now())
}

// SaveKnown saves the members in JoinerConfig.Known whenever they change, until ctx ends.
func (j *Joiner) SaveKnown(ctx context.Context) error {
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
			if !m.IsGone {
				m.Seen = time.Now()
			}
			members = append(members, m.Member)
		}
		err := j.config.Known.Save(members)
		if err != nil && !hasFailed { // one line is enough for a folder that is not writable
			j.log.Info("cannot save the member list", "err", err)
		}
		hasFailed = err != nil
	}
}

// joinKnown joins through a member that this node or an earlier run of it has known, and reports whether it could. If some hosts
// do not respond, that takes up to GreetWait. Refused connections take no time. An error wraps gossip.ErrIDTaken.
func (j *Joiner) joinKnown(ctx context.Context, g Gossip) (bool, error) {
	members := j.known.all()
	if len(members) == 0 {
		return false, nil
	}
	greeting, cancel := context.WithTimeout(ctx, GreetWait)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()
	answers := make(chan *Known, len(members))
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
			j.log.Info("rejoined through a previously known member", "peer", m.ID)
			return true, nil
		}
		if errors.Is(err, gossip.ErrIDTaken) {
			return false, err
		}
		j.log.Warn("cannot rejoin through a previously known member", "peer", m.ID, "err", err)
	}
	return false, nil
}

// greetMember asks the node at m's address for its name. It reports whether the node is m, in this run or another one.
func (j *Joiner) greetMember(ctx context.Context, m *Known) (boot uint64, ok bool) {
	h, err := j.config.Transport.Greet(ctx, m.Peer)
	return h.Boot, err == nil && h.ID == m.ID && h.Label == j.config.Label
}

// Rejoin tries to reach gone members at their last addresses, until ctx ends, and joins those that respond.
func (j *Joiner) Rejoin(ctx context.Context, g Gossip) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-j.hasNewView:
		}
		for j.known.seeksAny(time.Now()) && sleep(ctx, knockTick) {
			for _, m := range j.known.takeDue(time.Now()) {
				crash.Go(ctx, &asking, func() {
					if j.config.MayRejoin(m.ID) {
						j.joinRestarted(ctx, g, &m)
					}
					j.known.onAsked(m.ID, time.Now())
				})
			}
		}
	}
}

// joinRestarted joins m if it was started again, or is reachable again.
func (j *Joiner) joinRestarted(ctx context.Context, g Gossip, m *Known) {
	ctx, cancel := context.WithTimeout(ctx, GreetWait)
	defer cancel()
	boot, ok := j.greetMember(ctx, m)
	if !ok {
		j.joinSuccessor(ctx, g, m)
		return
	}
	if boot == m.Boot {
		if !m.isDraining && time.Since(m.Since) > GreetWait { // a process that is exiting may still answer
			_ = g.Meet(ctx, m.Gossip) // the next knock tries again
		}
		return
	}
	if err := g.Meet(ctx, m.Gossip); err != nil {
		j.log.Debug("cannot join a restarted member yet", "peer", m.ID, "err", err)
		return
	}
	j.log.Info("found a restarted member", "peer", m.ID)
}

// joinSuccessor joins the node that has replaced m at its address, if that is the address of a seed. If all nodes have the same
// single seed address, the node that takes that address has no other way to find them.
func (j *Joiner) joinSuccessor(ctx context.Context, g Gossip, m *Known) {
	if !slices.Contains(j.seedAddrs(ctx, g), m.Gossip) {
		return
	}
	if g.Meet(ctx, m.Gossip) == nil {
		j.log.Info("joined the node at a missing member's address", "peer", m.ID, "gossip", m.Gossip)
	}
}

// seedAddrs returns the addresses, IP:port, of JoinerConfig.Seeds and of those that Gossip.Find finds. It looks them up again when they are older than
// seedsFor.
func (j *Joiner) seedAddrs(ctx context.Context, g Gossip) []string {
	k := &j.known
	k.mu.Lock()
	addrs, at := k.seeds, k.seedsAt
	k.mu.Unlock()
	if !at.IsZero() && time.Since(at) < seedsFor {
		return addrs
	}
	found, err := g.Find(ctx)
	if err != nil {
		j.log.Debug("cannot resolve some seeds", "err", err)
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
