package members

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/crash"
)

const (
	// Before a node serves alone, it tries up to maxSweep addresses concurrently. In a first rollout, one of hundreds may be a member.
	maxSweep = 1000

	// quietStart is how long unresponsive seeds are normal, because nodes that start together open their ports at different times.
	quietStart = 7 * time.Second

	// aloneRepeat is how often a node that serves alone repeats its warning.
	aloneRepeat = time.Minute
)

// A search has the outcome of a node's attempts to join so far. It is safe for concurrent use.
type search struct {
	lastErr     atomic.Pointer[error]
	isRejected  atomic.Bool // a peer has other gossip keys, or is a member that this node does not fit
	servesAlone atomic.Bool
}

func (s *search) record(err error) {
	s.lastErr.Store(&err)
	if errors.Is(err, gossip.ErrSecret) || errors.Is(err, gossip.ErrIDTaken) || errors.Is(err, ErrMismatch) {
		s.isRejected.Store(true)
	}
}

// Err returns the error of the last attempt to join, or nil.
func (j *Joiner) Err() error {
	if err := j.search.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}

// ServeAlone founds a cluster after JoinerConfig.AloneAfter, if Gossip.Find returns addresses and none of them is a peer. Join
// keeps looking meanwhile. A node that knows of a peer never founds one this way.
func (j *Joiner) ServeAlone(ctx context.Context, g Gossip) error {
	if j.config.AloneAfter <= 0 {
		return nil
	}
	mayFound := func() bool { return !j.search.isRejected.Load() && len(j.known.all()) == 0 && len(g.Members()) <= 1 }
	for wait := j.config.AloneAfter; ; wait = maxSeekPause {
		select {
		case <-ctx.Done():
			return nil
		case <-j.joined:
			return nil
		case <-time.After(wait):
		}
		if !mayFound() {
			return nil
		}
		if failed := j.sweep(ctx, g); failed > 0 && mayFound() && ctx.Err() == nil {
			j.search.servesAlone.Store(true)
			j.log.Warn("no peer responds; serving alone and retrying", "address_count", failed, "err", j.Err(),
				"help", "this is normal in a first rollout; otherwise check that the instances can reach each other's gossip and peer ports")
			j.SetJoined()
		}
	}
}

// sweep tries all addresses until one responds, and returns how many have failed. It returns 0 if Gossip.Find finds none.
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
				j.search.record(err)
			}
		})
	}
	tasks.Wait()
	return failed.Load()
}
