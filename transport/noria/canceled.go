package noria

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	canceledProblem = "the context of noria.Start has ended, so this node has left its cluster and each limit follows its outage mode"
	canceledAdvice  = "pass context.Background() to noria.Start, bound the wait with Config.StartWait, and call Fleet.Close at exit"

	canceledLogInterval = time.Minute
)

// A cancellation is the end of Start's context: either a shutdown, or a service that mistook it for
// a timeout and keeps using the Fleet.
type cancellation struct {
	log        *slog.Logger
	cause      error
	at         time.Time
	isSignal   bool         // from signal.NotifyContext, so a few last requests are normal
	nextLog    atomic.Int64 // a Duration after at
	isIsolated atomic.Bool  // the last known members stopped responding

	handedOff atomic.Pointer[string] // the node's name, once it has left without keeping a partition
}

func newCancellation(ctx context.Context, log *slog.Logger) *cancellation {
	c := &cancellation{log: log, cause: context.Cause(ctx), at: time.Now()}
	if c.isSignal = strings.HasSuffix(c.cause.Error(), " signal received"); c.isSignal { // its type is not exported
		c.nextLog.Store(int64(lingerTime))
	}
	return c
}

// logUse logs that the Fleet is still in use.
func (c *cancellation) logUse() {
	since, next := time.Since(c.at), c.nextLog.Load()
	if int64(since) >= next && c.nextLog.CompareAndSwap(next, int64(since+canceledLogInterval)) {
		c.log.Error(canceledProblem, "err", c.cause, "help", canceledAdvice)
	}
}

// accepts reports whether to use the node's decisions. A departed node learns of no new holders, so
// its first degraded denial switches to local limiting. So does its first decision as a holder: it takes
// over when its last known peers leave, although their successors have the buckets.
func (c *cancellation) accepts(ds bucket.Decisions) bool {
	self := c.handedOff.Load()
	hasTakenOver := self != nil && slices.ContainsFunc(ds, func(d bucket.Decision) bool {
		return d.Source == bucket.FromHolder && d.Node == *self
	})
	if i := ds.DeniedBy(); hasTakenOver || i >= 0 && ds[i].Degraded && !c.isSignal {
		c.isIsolated.Store(true)
		return false
	}
	return true
}
