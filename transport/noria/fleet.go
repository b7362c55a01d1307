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
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/transport/internal/turns"
	"github.com/noriahq/noria/transport/peer"
)

const (
	// leaveWait is how long a node may take to hand over its partitions.
	leaveWait = 20 * time.Second

	// startLeaveWait is the same for a node that was never ready.
	startLeaveWait = 2 * time.Second

	// lingerWait is how long a node whose context has ended answers requests after it has left.
	lingerWait = time.Minute
)

// A Fleet is a node in a service, connected to the nodes of the other instances. Start returns one. Its methods are
// safe for concurrent use.
type Fleet struct {
	run      *run // nil if Start has failed for good; constant after Start
	wasReady atomic.Bool
	isClosed atomic.Bool
	canceled atomic.Pointer[cancellation] // nil until the context of Start ends
	startErr error                        // why run is nil
	local    local
	log      *slog.Logger
	turns    *turns.Detector
	names    limitNames
	hooks    atomic.Pointer[[]hook] // nil if there are none; replaced, never modified

	localScheduler *schedule.Service // orders calls while the node is not running
}

func newFleet(log *slog.Logger) *Fleet {
	f := &Fleet{log: log, turns: turns.New(log)}
	f.local.init()
	f.localScheduler = schedule.New(schedule.Config{CheckAll: f.checkAll, Logger: log})
	return f
}

// A run is the life of a node.
type run struct {
	node    *cluster.Node
	peers   *peer.Transport
	state   *snapshot.Dir // opened for Config.StateDir, or nil
	leaving sync.Once
	left    error // guarded by leaving
	ended   chan struct{}
	err     error     // error of the node's Run; set before ended is closed
	at      time.Time // time when Run returned; set before ended is closed
}

// endTime returns when the node ended, or the current time if it is still ending.
func (r *run) endTime() time.Time {
	select {
	case <-r.ended:
		return r.at
	default:
		return time.Now()
	}
}

// serve runs the node until it ends.
func (r *run) serve(ctx context.Context, log *slog.Logger) {
	r.err = r.node.Run(ctx)
	if err := r.closeState(); r.err == nil {
		r.err = err
	}
	r.at = time.Now()
	if r.err != nil {
		select {
		case <-r.node.Ready():
			log.Error("node stopped; limits apply per process", "err", r.err)
		default: // Start or awaitJoin reports the error
		}
	}
	close(r.ended)
}

func (r *run) closeState() error {
	if r.state == nil {
		return nil
	}
	return r.state.Close()
}

// leave hands over the node's partitions. It returns when that is done, or after the given duration.
func (r *run) leave(wait time.Duration) {
	r.leaving.Do(func() {
		select {
		case <-r.ended:
			return
		default:
		}
		ctx, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		if err := r.node.Leave(ctx); !errors.Is(err, cluster.ErrNotReady) {
			r.left = err
		}
	})
}

// end stops the node and returns its errors.
func (r *run) end() error {
	err := r.node.Close()
	<-r.ended
	return errors.Join(r.left, r.err, err)
}

// awaitJoin switches from the local buckets to the node, if that becomes ready after Start has returned.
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
			f.log.Error("node stopped; limits apply per process", "err", f.run.err)
		}
	}
}

// linger makes the node leave, and then answer requests until Close, for up to lingerWait.
func (f *Fleet) linger(c *cancellation) {
	f.canceled.Store(c)
	r := f.run
	r.leave(leaveWait)
	timer := time.NewTimer(lingerWait)
	defer timer.Stop()
	select {
	case <-timer.C:
		c.isCutOff.Store(true)
		_ = r.node.Close()
	case <-r.ended:
	}
}

// Close makes the node leave: it hands its partitions and their buckets over to the other nodes, and ends. That takes
// a moment, and 20 s at most. A program has to call Close before it exits, even if the context of Start has ended.
// When that context ends, the node begins to leave by itself, but a program that exits before it has left looks like a
// crash to the others. A node whose context has ended answers requests for another minute, or until Close.
//
// Requests after Close are decided as Check describes: a key gets only the tokens that its limit adds from then on.
//
// Close returns the node's errors, even if the node had ended by itself.
func (f *Fleet) Close() error {
	f.isClosed.Store(true)
	r := f.run
	if r == nil {
		return nil
	}
	r.leave(leaveWait)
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

// Node returns the node, or nil if Start has failed and the Fleet does not keep joining. Its Status and Stats describe its state.
// OnDecision does not see requests that are sent to the node directly.
func (f *Fleet) Node() *cluster.Node {
	if r := f.run; r != nil {
		return r.node
	}
	return nil
}

// PeerStats returns the counts of the node's connections to other nodes.
func (f *Fleet) PeerStats() peer.Stats {
	if r := f.run; r != nil {
		return r.peers.Stats()
	}
	return peer.Stats{}
}
