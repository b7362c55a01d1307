package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
)

// A joiner finds the other members and joins them.
type joiner struct {
	*asker
	known  knownMembers
	joined chan struct{} // closed when a seed has answered, or when the node need not wait for one
	once   sync.Once     // closes joined
}

func (j *joiner) setJoined() { j.once.Do(func() { close(j.joined) }) }

const (
	minSeekPause = 500 * time.Millisecond
	maxSeekPause = 5 * time.Second

	// aloneAfter is how long a node looks for others. If it finds no address but its own in that time, it is the first of a new
	// cluster.
	aloneAfter = 3 * time.Second

	// maxFound is how many of the addresses from Config.FindSeeds the node tries at once.
	maxFound = 16

	// firstWait is how long a node without seeds waits for members that knew its last run. After that it starts a new cluster.
	// Such members try to reach it every knockTick.
	firstWait = 300 * time.Millisecond
)

// hasSeeds reports whether the node has a way to find others.
func (c Config) hasSeeds() bool { return len(c.Seeds) > 0 || c.FindSeeds != nil }

// hasFixedAddress reports whether others may know the node's gossip address from an earlier run.
func (c Config) hasFixedAddress() bool {
	return !strings.HasSuffix(c.Gossip, ":0") || c.GossipAdvertise != "" || c.GossipTransport != nil
}

// errNobodyElse means that a search found no address but the node's own.
var errNobodyElse = errors.New("no other node found")

// seekMembers joins Config.Seeds and the addresses that Config.FindSeeds finds, and tries again until one answers.
func (j *joiner) seekMembers(ctx context.Context, g *gossip.Gossip) error {
	if !j.config.hasSeeds() || j.config.Alone {
		if err := j.beFirst(ctx, g); err != nil {
			return err
		}
	}
	if !j.config.hasSeeds() {
		return nil
	}
	began := time.Now()
	for pause := minSeekPause; ; pause = min(2*pause, maxSeekPause) {
		err := j.seekOnce(ctx, g, time.Since(began) >= aloneAfter)
		if err == nil || errors.Is(err, ErrNameTaken) || errors.Is(err, ErrMismatch) {
			return err
		}
		if errors.Is(err, errNobodyElse) {
			j.log.Info("no other node is found yet, looking again", "pause", pause, "took", pause)
		} else {
			j.log.Warn("no seed answers, trying again", "err", err, "pause", pause, "took", pause)
		}
		if err := j.sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// seekOnce joins all Seeds and some of the addresses that FindSeeds finds. If mayBeFirst is true and the node finds only itself,
// it becomes the first of a new cluster.
func (j *joiner) seekOnce(ctx context.Context, g *gossip.Gossip, mayBeFirst bool) error {
	found, findErr := g.Find(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	seeds := append(slices.Clone(j.config.Seeds), found[:min(len(found), maxFound)]...)
	if len(seeds) == 0 {
		if findErr == nil {
			findErr = errors.New("no address found")
		}
		return fmt.Errorf("%w: %w", ErrNoSeed, findErr)
	}
	met, err := joinSeeds(ctx, g, seeds)
	if met == 0 && j.config.SkipRefusing && len(found) > maxFound { // the only member may be among the others
		met, err = joinSeeds(ctx, g, slices.Concat(j.config.Seeds, found))
	}
	if errors.Is(err, ErrNoSeed) {
		if hasMet, taken := j.joinKnown(ctx, g); hasMet || taken != nil {
			met, err = 1, taken
		}
	}
	switch {
	case err != nil && findErr != nil:
		return fmt.Errorf("%w; %w", err, findErr)
	case err != nil:
		return err
	}
	if met == 0 && j.config.FindSeeds != nil {
		if findErr != nil {
			return fmt.Errorf("%w: %w", ErrNoSeed, findErr)
		}
		if !mayBeFirst {
			return errNobodyElse
		}
		j.log.Info("no other node is found, this node is the first")
	}
	if met == 0 {
		return j.beFirst(ctx, g)
	}
	j.setJoined()
	return nil
}

// joinSeeds tries once to join the given seeds, and returns how many nodes answered. If all seeds are this node itself, it
// returns 0 and no error.
func joinSeeds(ctx context.Context, g *gossip.Gossip, seeds []string) (met int, err error) {
	met, err = g.Join(ctx, seeds)
	switch {
	case met > 0, err == nil:
		return met, nil
	case ctx.Err() != nil:
		return 0, ctx.Err()
	case errors.Is(err, ErrNameTaken):
		return 0, err
	case errors.Is(err, gossip.ErrMismatch):
		return 0, fmt.Errorf("%w: %w", ErrMismatch, err)
	}
	return 0, fmt.Errorf("%w: %w", ErrNoSeed, err)
}

// beFirst makes this node the first of a new cluster. But if a member that knows an earlier run of this node answers, this node
// joins that member.
func (j *joiner) beFirst(ctx context.Context, g *gossip.Gossip) error {
	began := time.Now()
	hasMet, err := j.joinKnown(ctx, g)
	if err != nil {
		return err
	}
	if !hasMet && j.config.hasFixedAddress() {
		soon, cancel := context.WithDeadline(ctx, began.Add(firstWait))
		hasMet = j.poll(soon, func() bool { return len(g.Members()) > 1 }) == nil
		cancel()
	}
	if hasMet {
		// membership.watchMembers ends this wait when the set of members has settled. So far, gossip may have reported only a
		// part of them.
		select {
		case <-j.joined:
		case <-ctx.Done():
		case <-time.After(agreeWait):
		}
	}
	j.setJoined()
	return ctx.Err()
}

// Join joins a cluster through the given seeds, which are gossip addresses. After a seed has answered, Join waits until all
// reachable members use the ring that includes this node, but for a few seconds at most. It blocks until Run has opened the
// node's ports. Errors wrap ErrNoSeed if none answers, ErrMismatch, ErrNameTaken, or ctx's error.
func (n *Node) Join(ctx context.Context, seeds ...string) (err error) {
	defer n.catch(&err)
	select {
	case <-n.opened:
	case <-ctx.Done():
		return ctx.Err()
	}
	g := n.openGossip()
	if _, err := joinSeeds(ctx, g, seeds); err != nil {
		return err
	}
	n.membership.setJoined()
	members := g.Members()
	if err := n.poll(ctx, func() bool { v := n.view.Load(); return v != nil && v.hasAll(members) }); err != nil {
		return err
	}
	return n.readiness.awaitAgreement(ctx)
}
