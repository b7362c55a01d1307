package members

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/known"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

// OnView records the change from one view to the next. Both lists are sorted by ID.
func (j *Joiner) OnView(old, next []gossip.Member) {
	j.known.update(j.config.Self, old, next, time.Now())
	j.config.SetLive(next)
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
		if err != nil && !hasFailed { // log once
			j.log.Info("cannot save the member list", "err", err)
		}
		hasFailed = err != nil
	}
}

// joinKnown tries to join through a previously known member. Silent hosts delay it by up to
// HandshakeWait. Errors wrap gossip.ErrIDTaken.
func (j *Joiner) joinKnown(ctx context.Context, g Gossip) (bool, error) {
	members := j.known.all()
	if len(members) == 0 {
		return false, nil
	}
	greeting, cancel := context.WithTimeout(ctx, HandshakeWait)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer cancel()
	results := make(chan *Known, len(members))
	for i := range members {
		crash.Go(ctx, &tasks, func() {
			if _, ok := j.identify(greeting, &members[i]); ok {
				results <- &members[i]
				return
			}
			results <- nil
		})
	}
	for range members {
		m := <-results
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

// identify reports whether the node at m's address is m, possibly restarted.
func (j *Joiner) identify(ctx context.Context, m *Known) (boot uint64, ok bool) {
	h, err := j.config.Transport.Handshake(ctx, m.Peer)
	return h.Boot, err == nil && h.ID == m.ID && h.Label == j.config.Label
}

// Rejoin probes departed members until ctx ends, and joins those that respond.
func (j *Joiner) Rejoin(ctx context.Context, g Gossip) error {
	var probing sync.WaitGroup
	defer probing.Wait()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-j.hasNewView:
		}
		for j.known.anyNeedsProbe(time.Now()) && clock.Pause(ctx, rejoinInterval) {
			for _, m := range j.known.takeDue(time.Now()) {
				crash.Go(ctx, &probing, func() {
					if j.config.MayRejoin(m.ID) {
						j.joinRestarted(ctx, g, &m)
					}
					j.known.onProbed(m.ID, time.Now())
				})
			}
		}
	}
}

// joinRestarted joins m if it was started again, or is reachable again.
func (j *Joiner) joinRestarted(ctx context.Context, g Gossip, m *Known) {
	greeting, cancel := context.WithTimeout(ctx, HandshakeWait)
	defer cancel()
	boot, ok := j.identify(greeting, m)
	if !ok && greeting.Err() == nil {
		return
	}
	if !ok {
		if boot, ok = identifySlow(ctx, g, m); !ok {
			return
		}
	}
	if boot == m.Boot {
		if !m.isDraining && time.Since(m.Since) > HandshakeWait { // an exiting process may still respond
			_ = g.Meet(ctx, m.Gossip) // the next probe retries
		}
		return
	}
	if err := g.Meet(ctx, m.Gossip); err != nil {
		j.log.Debug("cannot join a restarted member yet", "peer", m.ID, "err", err)
		return
	}
	j.log.Info("found a restarted member", "peer", m.ID)
}

// identifySlow is identify for a node that needs more than HandshakeWait to respond. It gives up early unless
// the gossip port accepts a connection, because a new attempt notices a healed network sooner.
func identifySlow(ctx context.Context, g Gossip, m *Known) (boot uint64, ok bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unaccepted := time.AfterFunc(HandshakeWait, cancel)
	defer unaccepted.Stop()
	id, boot, err := g.Identify(ctx, m.Gossip, func() { unaccepted.Stop() })
	return boot, err == nil && id == m.ID
}

// resolveSeeds looks up all names concurrently, so that a slow one does not use up ctx.
func resolveSeeds(ctx context.Context, seeds []string) []string {
	addrs := make([][]string, len(seeds))
	var lookups sync.WaitGroup
	for i, seed := range seeds {
		crash.Go(ctx, &lookups, func() { addrs[i] = resolveSeed(ctx, seed) })
	}
	lookups.Wait()
	return slices.Concat(addrs...)
}

func resolveSeed(ctx context.Context, seed string) (addrs []string) {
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
