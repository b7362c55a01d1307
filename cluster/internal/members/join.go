package members

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Errors of joining. Package cluster exports them.
var (
	ErrMismatch = gossip.ErrMismatch
	ErrNoSeed   = protocol.ErrNoSeed
)

// Gossip is the part of *gossip.Gossip that a Joiner uses.
type Gossip interface {
	Find(ctx context.Context) ([]string, error)
	Join(ctx context.Context, seeds []string) (met int, err error)
	Meet(ctx context.Context, addr string) error
	Members() []gossip.Member
}

// JoinerConfig configures a Joiner. Fields without a comment are those of cluster.Config.
type JoinerConfig struct {
	Self         ring.Member
	Label        string
	Seeds        []string
	Alone        bool
	AloneAfter   time.Duration
	SkipRefusing bool
	Known        *known.File
	Transport    Greeter
	Log          *slog.Logger

	CanFind         bool                      // Gossip.Find looks for more seeds
	HasFixedAddress bool                      // others may know the node's gossip address from an earlier run
	MayRejoin       func(id ring.Member) bool // reports whether to look for a member that is not in the view, at the moment
}

func (c *JoinerConfig) hasSeeds() bool { return len(c.Seeds) > 0 || c.CanFind }

// A Joiner finds the other members and joins them. Its methods are safe for concurrent use.
type Joiner struct {
	config     JoinerConfig
	log        *slog.Logger
	known      knownMembers
	search     search
	hasNewView chan struct{} // wakes Rejoin
	joined     chan struct{}
	once       sync.Once // closes joined
}

// NewJoiner returns a Joiner. It starts nothing.
func NewJoiner(c JoinerConfig) *Joiner {
	j := &Joiner{config: c, log: c.Log, hasNewView: make(chan struct{}, 1), joined: make(chan struct{})}
	j.known.init()
	return j
}

// Joined returns a channel that is closed when a seed has answered, or when the node need not wait for one.
func (j *Joiner) Joined() <-chan struct{} { return j.joined }

// SetJoined closes the channel of Joined.
func (j *Joiner) SetJoined() { j.once.Do(func() { close(j.joined) }) }

const (
	minSeekPause = 500 * time.Millisecond
	maxSeekPause = 5 * time.Second

	// aloneAfter is how long a node looks for others. If it finds no address but its own in that time, it is the first of a new
	// cluster.
	aloneAfter = 3 * time.Second

	// maxFound is how many of the addresses from Gossip.Find the node tries at once.
	maxFound = 16

	// firstWait is how long a node without seeds waits for members that knew its last run. After that it starts a new cluster.
	// Such members try to reach it every knockTick.
	firstWait = 300 * time.Millisecond
	firstTick = 10 * time.Millisecond

	// settleWait is how long a node that such a member has found waits for the other members.
	settleWait = 5 * time.Second
)

// errNobodyElse means that a search found no address but the node's own.
var errNobodyElse = errors.New("no other node found")

// Join joins JoinerConfig.Seeds and the addresses that Gossip.Find finds, and tries again until one answers.
func (j *Joiner) Join(ctx context.Context, g Gossip) error {
	if !j.config.hasSeeds() || j.config.Alone {
		if err := j.beFirst(ctx, g); err != nil {
			return err
		}
	}
	if !j.config.hasSeeds() {
		return nil
	}
	began := time.Now()
	warned := began
	for pause := minSeekPause; ; pause = min(2*pause, maxSeekPause) {
		err := j.seekOnce(ctx, g, time.Since(began) >= aloneAfter)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		j.search.record(err)
		servesAlone := j.search.servesAlone.Load()
		if err == nil || errors.Is(err, gossip.ErrIDTaken) || errors.Is(err, ErrMismatch) && !servesAlone {
			return err
		}
		isExpected := time.Since(began) < quietStart && !errors.Is(err, gossip.ErrSecret) || len(g.Members()) > 1
		switch {
		case errors.Is(err, errNobodyElse):
			j.log.Info("no other node found yet; retrying", "pause", pause, "took", pause)
		case isExpected || servesAlone && time.Since(warned) < aloneRepeat:
			j.log.Info("cannot join any seed; retrying", "err", err, "pause", pause, "took", pause)
		default:
			warned = time.Now()
			j.log.Warn("cannot join any seed; retrying", "err", err, "pause", pause, "took", pause)
		}
		if !sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

// seekOnce joins all Seeds and some of the addresses that Gossip.Find finds. If mayBeFirst is true and the node finds only itself,
// it becomes the first of a new cluster.
func (j *Joiner) seekOnce(ctx context.Context, g Gossip, mayBeFirst bool) error {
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
	met, err := JoinSeeds(ctx, g, seeds)
	if met == 0 && j.config.SkipRefusing && len(found) > maxFound { // the only member may be among the others
		met, err = JoinSeeds(ctx, g, slices.Concat(j.config.Seeds, found))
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
	if met == 0 && j.config.CanFind {
		if findErr != nil {
			return fmt.Errorf("%w: %w", ErrNoSeed, findErr)
		}
		if !mayBeFirst {
			return errNobodyElse
		}
		j.log.Info("no other node found; starting a new cluster")
	}
	if met == 0 {
		return j.beFirst(ctx, g)
	}
	j.SetJoined()
	return nil
}

// JoinSeeds tries once to join the given seeds, and returns how many nodes answered. If all seeds are this node itself, it
// returns 0 and no error.
func JoinSeeds(ctx context.Context, g Gossip, seeds []string) (met int, err error) {
	met, err = g.Join(ctx, seeds)
	switch {
	case met > 0, err == nil:
		return met, nil
	case ctx.Err() != nil:
		return 0, ctx.Err()
	case errors.Is(err, gossip.ErrIDTaken), errors.Is(err, ErrMismatch), errors.Is(err, ErrNoSeed):
		return 0, err
	}
	return 0, fmt.Errorf("%w: %w", ErrNoSeed, err)
}

// beFirst makes this node the first of a new cluster. But if a member that knows an earlier run of this node answers, this node
// joins that member.
func (j *Joiner) beFirst(ctx context.Context, g Gossip) error {
	began := time.Now()
	hasMet, err := j.joinKnown(ctx, g)
	if err != nil {
		return err
	}
	if !hasMet && j.config.HasFixedAddress {
		soon, cancel := context.WithDeadline(ctx, began.Add(firstWait))
		for hasMet = len(g.Members()) > 1; !hasMet && sleep(soon, firstTick); {
			hasMet = len(g.Members()) > 1
		}
		cancel()
	}
	if hasMet {
		// The node calls SetJoined when the set of members has settled. So far, gossip may have reported only a
		// part of them.
		select {
		case <-j.joined:
		case <-ctx.Done():
		case <-time.After(settleWait):
		}
	}
	j.SetJoined()
	return ctx.Err()
}

// IsFound reports whether the given members show that a fleet has found this node. Gossip may have reported a gateway before
// any holder, so this node first asks such a gateway for all its members.
func (j *Joiner) IsFound(ctx context.Context, g Gossip, members []gossip.Member) bool {
	others := slices.DeleteFunc(slices.Clone(members), func(o gossip.Member) bool { return o.ID == j.config.Self })
	if len(others) == 0 || slices.ContainsFunc(others, func(o gossip.Member) bool { return !o.Gateway }) {
		return len(others) > 0
	}
	ctx, cancel := context.WithTimeout(ctx, GreetWait)
	defer cancel()
	return g.Meet(ctx, others[0].Gossip) == nil
}
