package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// maxAbandoned is the number of calls that a gateway lets finish at the same time after their clients have left.
const maxAbandoned = 1000

// A link ties the request to an upstream to its client loosely. When the client leaves, the request goes on for as long as the usage
// of its answer is worth waiting for.
type link struct {
	client      context.Context    //nolint:containedctx // ends when the client disconnects
	cancel      context.CancelFunc // ends the request to the upstream
	unwatch     func() bool
	unwatchCut  func() bool
	freeSlots   func()
	gateway     *Gateway
	ended       <-chan struct{} // closed when the request to the upstream has ended
	finishWait  time.Duration   // the time that the call may take to finish without its client, or 0
	meter       atomic.Pointer[llm.Meter]
	once        sync.Once
	isReadingOn bool // set within once
}

// loosen returns r with a context that the client's leaving does not end at once. The caller must call x.link.end.
func (x *exchange) loosen(r *http.Request) *http.Request {
	client := r.Context()
	l := &link{client: client, freeSlots: x.slotReleaser(client), gateway: x.gateway}
	var ctx context.Context
	if deadline, ok := client.Deadline(); ok {
		ctx, l.cancel = context.WithDeadline(context.WithoutCancel(client), deadline)
	} else {
		ctx, l.cancel = context.WithCancel(context.WithoutCancel(client))
	}
	if l.ended = ctx.Done(); x.bound.isOn && !x.call.Stream && client.Err() == nil {
		l.finishWait = x.site.route.Timeout + time.Second // the route's own timeout comes first
	}
	l.unwatch = context.AfterFunc(client, func() {
		if !errors.Is(client.Err(), context.DeadlineExceeded) {
			l.leave()
		}
	})
	l.unwatchCut = context.AfterFunc(x.gateway.shutdown.ended, l.cancel) //nolint:contextcheck // the gateway outlives the request
	x.link = l
	return r.WithContext(ctx)
}

// leave records that the client reads no more. It ends the request at once, or after the time that the meter asks for. The slots are
// free in the meantime, because the client may be back.
func (l *link) leave() {
	l.once.Do(func() {
		var wait time.Duration
		m := l.meter.Load()
		if m != nil && !l.gateway.shutdown.isCut.Load() {
			wait = m.Leave()
		}
		if l.isReadingOn = (m == nil || wait > 0) && l.letFinish(); l.isReadingOn {
			return
		}
		if wait == 0 {
			l.cancel()
			return
		}
		l.isReadingOn = true
		time.AfterFunc(wait, l.cancel)
		l.freeSlots()
	})
}

// letFinish lets a strict call without a stream go on, and reports whether it does. The provider bills that answer anyway, and
// without its usage the call would cost its maximum. The call keeps its slots, because the upstream is still working.
func (l *link) letFinish() bool {
	g := l.gateway
	if l.finishWait == 0 {
		return false
	}
	if g.abandoned.Add(1) > maxAbandoned {
		g.abandoned.Add(-1)
		return false
	}
	go func() {
		defer g.abandoned.Add(-1)
		select {
		case <-l.ended:
		case <-time.After(l.finishWait):
		}
		l.cancel()
	}()
	return true
}

// hasLeft reports whether the client has disconnected. l may be nil.
func (l *link) hasLeft() bool { return l != nil && errors.Is(l.client.Err(), context.Canceled) }

// readOn reads the rest of the answer after the client has left, if the usage is about to come.
func (l *link) readOn() {
	if l.leave(); l.isReadingOn {
		_, _ = io.Copy(io.Discard, l.meter.Load()) // the meter has the result in any case
	}
}

// end ends the request to the upstream, and frees what l has.
func (l *link) end() {
	l.unwatch()
	l.unwatchCut()
	l.cancel()
}
