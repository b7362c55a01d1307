package members

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
)

// A node that reaches none of its discovered peers may serve alone: it starts a one-node cluster,
// which merges with the others once they respond.

const (
	// maxSweep bounds the addresses tried before serving alone. In a first rollout, one of hundreds
	// may be a member.
	maxSweep = 1000

	// quietStart is how long unresponsive seeds are normal, because nodes that start together open
	// their ports at different times.
	quietStart = 7 * time.Second

	aloneWarnInterval = time.Minute
)

// joinAttempts has the outcome of the attempts to join so far. It is safe for concurrent use.
type joinAttempts struct {
	lastErr     atomic.Pointer[error]
	silentErr   atomic.Pointer[error] // while Joiner.AwaitSilent waits
	isRejected  atomic.Bool           // by a peer with other gossip keys, or an incompatible one
	servesAlone atomic.Bool
}

func (s *joinAttempts) record(err error) {
	s.lastErr.Store(&err)
	if errors.Is(err, gossip.ErrSecret) || errors.Is(err, gossip.ErrIDTaken) || errors.Is(err, ErrMismatch) {
		s.isRejected.Store(true)
	}
}

// Err returns why AwaitSilent is waiting, or else the error of the last attempt to join, or nil.
func (j *Joiner) Err() error {
	if err := cmp.Or(j.attempts.silentErr.Load(), j.attempts.lastErr.Load()); err != nil {
		return *err
	}
	return nil
}

// ServeAlone bootstraps a cluster after JoinerConfig.AloneAfter, if discovery returns addresses but
// the node knows no peer. It first waits for silent addresses. Join keeps looking.
func (j *Joiner) ServeAlone(ctx context.Context, g Gossip) error {
	if j.config.AloneAfter <= 0 {
		return nil
	}
	mayBootstrap := func() bool { return !j.attempts.isRejected.Load() && len(j.known.all()) == 0 && len(g.Members()) <= 1 }
	for wait := j.config.AloneAfter; ; wait = maxJoinBackoff {
		select {
		case <-ctx.Done():
			return nil
		case <-j.joined:
			return nil
		case <-time.After(wait):
		}
		if mayBootstrap() {
			j.AwaitSilent(ctx, g)
		}
		if !mayBootstrap() {
			return nil
		}
		if failed := j.sweep(ctx, g); failed > 0 && mayBootstrap() && ctx.Err() == nil {
			j.attempts.servesAlone.Store(true)
			j.log.Warn("no peer responds; serving alone and retrying", "address_count", failed, "err", j.Err(),
				"help", "this is normal in a first rollout; otherwise check that the instances can reach each other's gossip and peer ports")
			j.SetJoined()
		}
	}
}

// sweep tries all addresses until one responds, and returns how many have failed. It returns 0 if
// Gossip.Find finds none.
func (j *Joiner) sweep(ctx context.Context, g Gossip) int64 {
	found, _ := g.Find(ctx) // Join reports the error
	if len(found) == 0 {
		return 0
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var tasks sync.WaitGroup
	var failed atomic.Int64
	for _, addr := range slices.Concat(j.config.Seeds, found[:min(len(found), maxSweep)]) {
		crash.Go(ctx, &tasks, func() {
			if met, err := JoinSeeds(ctx, g, []string{addr}); met > 0 {
				cancel()
			} else if err != nil && ctx.Err() == nil {
				failed.Add(1)
				j.attempts.record(err)
			}
		})
	}
	tasks.Wait()
	return failed.Load()
}
