// Package evacuation saves a leaving node's buckets and vote when a handoff is not possible in time.
//
// A handoff needs a quorum and agreeing views. An evacuation needs only one staying member that
// responds before the drain deadline.
package evacuation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
)

const (
	// stuckAfter is how long a handoff may stay impossible, in the second half of the drain, before
	// the node evacuates.
	stuckAfter = time.Second

	// leadRoundTrips is the time allowed for an evacuation, in round trips. A connection may have to
	// open first.
	leadRoundTrips = 6

	// defaultWait stands in for a drain deadline if there is none.
	defaultWait = time.Minute
)

// Config configures an Evacuator. All fields are required.
type Config struct {
	Driver    *driver.Driver
	Peers     *peers.Directory
	Transport protocol.Transport
	Gossiped  func() gossip.View
	HasState  bool // buckets that nobody takes stay on disk, for this node's next run
	Log       *slog.Logger
}

// An Evacuator ends one node's drain. Its methods are safe for concurrent use.
type Evacuator struct {
	config   Config
	forecast forecast

	hasBegun, hasSent, isAbandoned, hasResigned atomic.Bool
	err                                         atomic.Pointer[error]
}

// New returns an Evacuator, which starts nothing.
func New(c Config) *Evacuator { return &Evacuator{config: c} }

func (e *Evacuator) step(do func(ev core.Evacuation, now bucket.Instant)) {
	e.config.Driver.Step(func(c *core.Core, now bucket.Instant) { do(core.EvacuationOf(c), now) })
}

// Begin makes the node reject other nodes' buckets.
func (e *Evacuator) Begin() {
	e.step(func(ev core.Evacuation, _ bucket.Instant) { ev.RejectOthers() })
}

// IsAnyStaying reports whether another member, even a silent one, may take this node's partitions.
func (e *Evacuator) IsAnyStaying() (is bool) {
	e.step(func(ev core.Evacuation, now bucket.Instant) { is = ev.HasSilentHolder(now) })
	return is || e.config.Peers.View().HasOtherHolder()
}

// TimeLeft returns how long a drain that started at began may wait until it has to evacuate. The
// evacuation gets the last tenth of ctx's time, or up to half on a slow node. That extra time is
// halved if the handoff is forecast to finish in time, because evacuating the rest is faster still.
func (e *Evacuator) TimeLeft(ctx context.Context, began time.Time) time.Duration {
	end, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		return math.MaxInt64
	}
	total, roundTrip := end.Sub(began), e.config.Peers.SlowRoundTrip()
	lead := min(leadRoundTrips*roundTrip, total/2)
	progress, remaining := sample{}, 0
	e.step(func(ev core.Evacuation, _ bucket.Instant) { progress.count, remaining = ev.Progress() })
	progress.at = time.Now()
	if e.forecast.endsBy(progress, remaining, end, roundTrip) {
		lead /= 2
	}
	return time.Until(end) - max(lead, total/10)
}

// AwaitHandoff waits until this node has handed off its partitions, or no member stays. It returns
// false early enough for an evacuation if the handoff is impossible or too slow. A handoff that is
// merely late gets all of TimeLeft, because an evacuation makes the keys unavailable, and the retries
// of their checks load the cluster further.
func (e *Evacuator) AwaitHandoff(ctx context.Context, began time.Time) (isDone bool) {
	end, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		end = began.Add(defaultWait)
	}
	total, left, possibleAt := end.Sub(began), 0, time.Now()
	_ = wait.Poll(ctx, func() bool {
		if isDone = e.config.Peers.View() == nil || driver.Read(e.config.Driver, (*core.Core).Drained) || !e.IsAnyStaying(); isDone {
			return true
		}
		canHandOff := false
		e.step(func(ev core.Evacuation, now bucket.Instant) { canHandOff = hasDeadline && ev.CanHandOff(now) })
		if has := driver.Read(e.config.Driver, (*core.Core).Has); has != left || canHandOff {
			left, possibleAt = has, time.Now()
		}
		isStuck := time.Since(began) >= total/2 && time.Since(possibleAt) >= stuckAfter
		return isStuck || e.TimeLeft(ctx, began) <= 0
	})
	return isDone
}

// HasBegun reports whether SendCopies has stopped the node from deciding.
func (e *Evacuator) HasBegun() bool { return e.hasBegun.Load() }

// Err returns nil, or an error that wraps protocol.ErrBucketsLost.
func (e *Evacuator) Err() error {
	if err := e.err.Load(); err != nil {
		return *err
	}
	return nil
}

// SendCopies stops deciding, and sends the remaining copies to a staying member. It returns once one
// has them all, no member stays, or ctx ends. It does nothing if there is no copy or no such member.
// Err reports the copies that it could not deliver.
func (e *Evacuator) SendCopies(ctx context.Context) {
	all, isCutOff := e.remaining(), e.isCutOff()
	if len(all) == 0 || len(e.staying()) == 0 && !isCutOff {
		return
	}
	e.hasBegun.Store(true)
	began := time.Now()
	receiver, err := e.deliver(ctx, e.sendCopiesTo)
	if err == nil {
		e.hasSent.Store(true)
		e.config.Log.Info("sent the remaining buckets to a staying member", "peer", receiver, "partition_count", len(all), "took", time.Since(began))
		return
	}
	if errors.Is(err, errNoneStays) {
		if !isCutOff {
			return
		}
		err = errCutOff
	}
	e.Abandon(err)
}

// HasCopies reports whether this node has copies that it has neither passed on nor reported as lost.
func (e *Evacuator) HasCopies() bool {
	return !e.hasSent.Load() && !e.isAbandoned.Load() && len(e.remaining()) > 0
}

// Abandon stops deciding, and reports the remaining copies as lost because of err.
func (e *Evacuator) Abandon(err error) {
	e.isAbandoned.Store(true)
	lost := 0
	e.step(func(ev core.Evacuation, now bucket.Instant) { lost = len(ev.Abandon(now)) })
	switch {
	case lost == 0:
	case e.config.HasState:
		e.config.Log.Warn("no member took the remaining buckets; restart this node with its state to restore them",
			"partition_count", lost, "err", err)
	default:
		e.config.Log.Error("no member took the remaining buckets, so they may be lost", "partition_count", lost, "err", err)
		e.err.Store(new(fmt.Errorf("%w: no staying member took %d partitions in time: %w", protocol.ErrBucketsLost, lost, err)))
	}
}

// SendResignation gives up this node's vote if a quorum has not removed it. It sends that and
// the other core.Evacuation.LastMessages to a staying member.
func (e *Evacuator) SendResignation(ctx context.Context) {
	if ctx.Err() != nil || e.hasResigned.Load() || len(e.receivers()) == 0 {
		return
	}
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	end, _ := ctx.Deadline()
	waiting, stop := context.WithTimeout(ctx, time.Until(end)*9/10) // the rest is for announcing the departure
	defer stop()
	msg := e.awaitResignation(waiting)
	if len(e.lastMessages(msg)) == 0 {
		return
	}
	if msg == nil { // less important than announcing the departure
		ctx, cancel = context.WithTimeout(ctx, min(time.Until(end)/2, maxReceivers*hedgeAfter))
		defer cancel()
	}
	_, err := e.deliver(ctx, func(ctx context.Context, to receiver) error { return e.resignTo(ctx, to, msg) })
	if msg != nil && err != nil && !errors.Is(err, errNoneStays) {
		e.config.Log.Warn("no member confirmed this node's resignation, so it may still count toward the quorum", "err", err)
	}
}

// awaitResignation returns the message with which this node resigns, or nil if it keeps its vote, has
// none, or has nobody left to tell.
func (e *Evacuator) awaitResignation(ctx context.Context) (msg *core.Message) {
	_ = wait.Poll(ctx, func() bool {
		isDone := true // after a panic, step does nothing
		e.step(func(ev core.Evacuation, now bucket.Instant) { msg, isDone = ev.Resignation(now) })
		return isDone || len(e.receivers()) == 0
	})
	return msg
}

func (e *Evacuator) lastMessages(own *core.Message) (all []*core.Message) {
	e.step(func(ev core.Evacuation, _ bucket.Instant) { all = ev.LastMessages(own) })
	return all
}

func (e *Evacuator) resignTo(ctx context.Context, to receiver, own *core.Message) error {
	_, err := to.await(ctx, to.send(ctx, e.lastMessages(own)...))
	if err == nil && own != nil {
		e.hasResigned.Store(true)
	}
	return err
}

func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, defaultWait)
}
