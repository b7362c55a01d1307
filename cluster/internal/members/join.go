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

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/known"
	"github.com/noriahq/noria/cluster/internal/timing"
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
	Identify(ctx context.Context, addr string, onAccept func()) (id ring.Member, boot uint64, err error)
	Members() []gossip.Member
}

// JoinerConfig configures a Joiner. Fields without a comment are those of cluster.Config. Alone and
// AloneAfter let a node serve as a one-node cluster if no seed responds.
type JoinerConfig struct {
	Self         ring.Member
	Label        string
	Seeds        []string
	Alone        bool
	AloneAfter   time.Duration
	SkipRefusing bool
	Known        *known.File
	Transport    Handshaker
	Log          *slog.Logger

	CanFind         bool                      // Gossip.Find looks for more seeds
	MayBootstrap    bool                      // the node may become a holder, and has no voter set from an earlier run
	HasFixedAddress bool                      // others may know the node's gossip address from an earlier run
	MayRejoin       func(id ring.Member) bool // reports whether to look for a member that is not in the view, at the moment
	SetLive         func([]gossip.Member)     // gets each view's members; see gossip.Gossip.SetLive
}

func (c *JoinerConfig) hasSeeds() bool { return len(c.Seeds) > 0 || c.CanFind }

// A Joiner finds the other members and joins them. Its methods are safe for concurrent use.
type Joiner struct {
	config     JoinerConfig
	log        *slog.Logger
	known      knownMembers
	attempts   joinAttempts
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

// Joined is closed once a seed has responded, or none is needed.
func (j *Joiner) Joined() <-chan struct{} { return j.joined }

// SetJoined closes the channel of Joined.
func (j *Joiner) SetJoined() { j.once.Do(func() { close(j.joined) }) }

const (
	minJoinBackoff = 500 * time.Millisecond
	maxJoinBackoff = 5 * time.Second

	// bootstrapAfter is how long a node must find only itself before it starts a new cluster.
	bootstrapAfter = 3 * time.Second

	// maxFound bounds the discovered addresses per attempt.
	maxFound = 16

	// firstTick is how often a node checks whether a cluster has contacted it, during
	// timing.BootstrapWait.
	firstTick = 10 * time.Millisecond

	// settleWait is how long a node waits for the full member list after it has reached one member.
	settleWait = 5 * time.Second
)

var errOnlySelf = errors.New("no other node found")

// Join retries the seeds and discovered addresses until one responds.
func (j *Joiner) Join(ctx context.Context, g Gossip) error {
	if !j.config.hasSeeds() || j.config.Alone {
		if err := j.rejoinOrBootstrap(ctx, g); err != nil {
			return err
		}
	}
	if !j.config.hasSeeds() {
		return nil
	}
	began := time.Now()
	warned := began
	for pause := minJoinBackoff; ; pause = min(2*pause, maxJoinBackoff) {
		err := j.joinOnce(ctx, g, time.Since(began) >= bootstrapAfter)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		j.attempts.record(err)
		servesAlone := j.attempts.servesAlone.Load()
		if err == nil || errors.Is(err, gossip.ErrIDTaken) || errors.Is(err, ErrMismatch) && !servesAlone {
			return err
		}
		isExpected := time.Since(began) < quietStart && !errors.Is(err, gossip.ErrSecret) || len(g.Members()) > 1
		switch {
		case errors.Is(err, errOnlySelf):
			j.log.Info("no other node found yet; retrying", "pause", pause)
		case isExpected || servesAlone && time.Since(warned) < aloneWarnInterval:
			j.log.Info("cannot join any seed; retrying", "err", err, "pause", pause)
		default:
			warned = time.Now()
			j.log.Warn("cannot join any seed; retrying", "err", err, "pause", pause)
		}
		if !clock.Pause(ctx, pause) {
			return ctx.Err()
		}
	}
}

// joinOnce makes one attempt. With mayBootstrap, a node that finds only itself starts a new cluster.
func (j *Joiner) joinOnce(ctx context.Context, g Gossip, mayBootstrap bool) error {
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
		if !mayBootstrap {
			return errOnlySelf
		}
		j.log.Info("no other node found; starting a new cluster")
	}
	if met == 0 {
		return j.rejoinOrBootstrap(ctx, g)
	}
	j.SetJoined()
	return nil
}

// JoinSeeds makes one attempt, and returns how many nodes responded: 0 without an error if all
// seeds are this node.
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

// rejoinOrBootstrap starts a new cluster, unless a former peer responds.
func (j *Joiner) rejoinOrBootstrap(ctx context.Context, g Gossip) error {
	began := time.Now()
	hasMet, err := j.joinKnown(ctx, g)
	if err != nil {
		return err
	}
	if !hasMet && j.config.HasFixedAddress {
		soon, cancel := context.WithDeadline(ctx, began.Add(timing.BootstrapWait))
		for hasMet = len(g.Members()) > 1; !hasMet && clock.Pause(soon, firstTick); {
			hasMet = len(g.Members()) > 1
		}
		cancel()
	}
	if hasMet {
		// Gossip may be incomplete. The node calls SetJoined once it settles.
		select {
		case <-j.joined:
		case <-ctx.Done():
		case <-time.After(settleWait):
		}
	}
	j.SetJoined()
	return ctx.Err()
}

// IsFound reports whether a cluster has found this node. If members has only gateways, it first
// fetches one's member list.
func (j *Joiner) IsFound(ctx context.Context, g Gossip, members []gossip.Member) bool {
	others := slices.DeleteFunc(slices.Clone(members), func(o gossip.Member) bool { return o.ID == j.config.Self })
	if len(others) == 0 || slices.ContainsFunc(others, func(o gossip.Member) bool { return !o.Gateway }) {
		return len(others) > 0
	}
	ctx, cancel := context.WithTimeout(ctx, HandshakeWait)
	defer cancel()
	return g.Meet(ctx, others[0].Gossip) == nil
}
