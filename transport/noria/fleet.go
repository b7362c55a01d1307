package noria

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/internal/alternation"
	"github.com/noriahq/noria/transport/peer"
)

const (
	// leaveTimeout bounds the handoff.
	leaveTimeout = 20 * time.Second

	// startLeaveTimeout applies to a node that was never ready.
	startLeaveTimeout = 2 * time.Second

	// lingerTime is how long a canceled node keeps serving after it leaves.
	lingerTime = time.Minute
)

// A Fleet is a service's embedded node in the cluster of its instances. Start returns one. It is
// safe for concurrent use.
type Fleet struct {
	run            *nodeRun // nil if Start failed permanently; constant after Start
	wasReady       atomic.Bool
	isClosed       atomic.Bool
	canceled       atomic.Pointer[cancellation] // nil until the context of Start ends
	startErr       error                        // why run is nil
	local          localLimiter
	log            *slog.Logger
	limitConflicts *alternation.Detector
	names          limitNames
	rules          ruleNames
	hooks          atomic.Pointer[[]hook] // copy-on-write; nil for none

	localScheduler *schedule.Service // orders calls while the node is not running
}

func newFleet(log *slog.Logger) *Fleet {
	f := &Fleet{log: log, limitConflicts: alternation.New(log), rules: ruleNames{log: log}}
	f.local.init()
	f.localScheduler = schedule.New(schedule.Config{CheckAll: f.checkAll, Logger: log})
	return f
}

// A nodeRun manages a node's lifetime.
type nodeRun struct {
	node     *cluster.Node
	peers    *peer.Transport
	leaving  sync.Once
	leaveErr error // guarded by leaving
	ended    chan struct{}
	err      error     // Run's error; set before ended closes
	endedAt  time.Time // set before ended closes
}

// endTime returns when the node ended, or the current time if it is still ending.
func (r *nodeRun) endTime() time.Time {
	select {
	case <-r.ended:
		return r.endedAt
	default:
		return time.Now()
	}
}

func (r *nodeRun) serve(ctx context.Context, log *slog.Logger) {
	if err := r.node.Run(ctx); !errors.Is(err, cluster.ErrClosed) { // Close may precede the opening of the ports
		r.err = err
	}
	if err := r.node.Close(); r.err == nil {
		r.err = err
	}
	r.endedAt = time.Now()
	if r.err != nil {
		select {
		case <-r.node.Ready():
			log.Error("node stopped; each limit follows its outage mode", "err", r.err)
		default: // Start or awaitJoin reports the error
		}
	}
	close(r.ended)
}

// leave hands off the node's partitions, within wait.
func (r *nodeRun) leave(wait time.Duration) {
	r.leaving.Do(func() {
		select {
		case <-r.ended:
			return
		default:
		}
		ctx, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		if err := r.node.Leave(ctx); !errors.Is(err, cluster.ErrNotReady) {
			r.leaveErr = err
		}
	})
}

func (r *nodeRun) end() error {
	err := r.node.Close()
	<-r.ended
	return errors.Join(r.leaveErr, r.err, err)
}

// awaitJoin switches from local buckets to a node that becomes ready after Start returns.
func (f *Fleet) awaitJoin(ctx context.Context) {
	select {
	case <-f.run.node.Ready():
		if !joining.remove(f.run) { // another Start is closing it
			return
		}
		f.wasReady.Store(true)
		if failed := f.local.mergeInto(ctx, f.run.node); failed > 0 {
			f.log.Warn("some spend from before the join could not be charged to the cluster", "key_count", failed)
		}
	case <-f.run.ended:
		joining.remove(f.run)
		if f.run.err != nil {
			f.log.Error("node stopped; each limit follows its outage mode", "err", f.run.err)
		}
	}
}

// linger leaves the cluster, then serves until Close or lingerTime.
func (f *Fleet) linger(c *cancellation) {
	f.keepShare()
	f.canceled.Store(c)
	r := f.run
	r.leave(leaveTimeout)
	if s := r.node.Status(); s.Partitions == 0 {
		c.handedOff.Store(new(string(s.Node)))
	}
	timer := time.NewTimer(lingerTime)
	defer timer.Stop()
	select {
	case <-timer.C:
		c.isIsolated.Store(true)
		_ = r.node.Close()
	case <-r.ended:
	}
}

// Close hands off the node's buckets and stops it, in about 20 s at most. It returns the node's errors,
// including an earlier failure, and cluster.ErrBucketsLost if no staying instance responded in time.
// Later requests get its share of the refill; see Check.
//
// Always call Close before exiting. Canceling Start's context also begins the handoff, and the node
// then serves for another minute or until Close, but exiting mid-handoff looks like a crash.
func (f *Fleet) Close() error {
	f.isClosed.Store(true)
	r := f.run
	if r == nil {
		return nil
	}
	f.keepShare()
	r.leave(leaveTimeout)
	return r.end()
}

// Addr returns the host:port at which other nodes can join this one, or "" if Node is nil.
func (f *Fleet) Addr() string {
	r := f.run
	if r == nil {
		return ""
	}
	gossip, _ := r.node.Addrs()
	return gossip
}

// Node returns the node, for its Status and Stats, or nil if Start failed permanently. Direct
// requests bypass OnDecision.
func (f *Fleet) Node() *cluster.Node {
	if r := f.run; r != nil {
		return r.node
	}
	return nil
}

// Logger returns the logger of the node; see Config.Logger.
func (f *Fleet) Logger() *slog.Logger { return f.log }

// PeerStats returns peer connection statistics.
func (f *Fleet) PeerStats() peer.Stats {
	if r := f.run; r != nil {
		return r.peers.Stats()
	}
	return peer.Stats{}
}
