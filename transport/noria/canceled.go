package noria

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	canceledProblem = "the context of noria.Start has ended, so this node has left its cluster and limits apply per process"
	canceledAdvice  = "pass context.Background() to noria.Start, bound the wait with Config.StartWait, and call Fleet.Close at exit"

	// canceledRepeat is how often the use of a canceled Fleet is logged.
	canceledRepeat = time.Minute
)

// A cancellation is the end of Start's context. Either the service is shutting down, or it took the context for a timeout and
// keeps using the Fleet.
type cancellation struct {
	log      *slog.Logger
	cause    error
	at       time.Time
	isSignal bool         // the context is from signal.NotifyContext, so a few last requests are normal
	nextLog  atomic.Int64 // a Duration after at
	isCutOff atomic.Bool  // the members that the node knew when it left have stopped responding
}

func newCancellation(ctx context.Context, log *slog.Logger) *cancellation {
	c := &cancellation{log: log, cause: context.Cause(ctx), at: time.Now()}
	if c.isSignal = strings.HasSuffix(c.cause.Error(), " signal received"); c.isSignal { // its type is not exported
		c.nextLog.Store(int64(lingerWait))
	}
	return c
}

// logUse logs that the Fleet is still in use.
func (c *cancellation) logUse() {
	since, next := time.Since(c.at), c.nextLog.Load()
	if int64(since) >= next && c.nextLog.CompareAndSwap(next, int64(since+canceledRepeat)) {
		c.log.Error(canceledProblem, "err", c.cause, "help", canceledAdvice)
	}
}

// accepts reports whether the node's decisions stand. A node that has left learns of no new holders, so after the first rejection
// for lack of one, the process decides alone.
func (c *cancellation) accepts(ds bucket.Decisions) bool {
	if i := ds.DeniedBy(); i >= 0 && ds[i].Degraded && !c.isSignal {
		c.isCutOff.Store(true)
		return false
	}
	return true
}
