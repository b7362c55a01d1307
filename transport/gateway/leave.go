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

// A link ties the request to an upstream to its client loosely. When the client leaves, the request goes on for as long as the usage
// of its answer is worth waiting for.
type link struct {
	client      context.Context    //nolint:containedctx // ends when the client disconnects
	cancel      context.CancelFunc // ends the request to the upstream
	unwatch     func() bool
	freeSlots   func()
	isCut       *atomic.Bool // the gateway is stopping
	meter       atomic.Pointer[llm.Meter]
	once        sync.Once
	isReadingOn bool // set within once
}

// loosen returns r with a context that the client's leaving does not end at once. The caller must call x.link.end.
func (x *exchange) loosen(r *http.Request) *http.Request {
	client := r.Context()
	l := &link{client: client, freeSlots: x.slotReleaser(client), isCut: &x.gateway.cut}
	var ctx context.Context
	if deadline, ok := client.Deadline(); ok {
		ctx, l.cancel = context.WithDeadline(context.WithoutCancel(client), deadline)
	} else {
		ctx, l.cancel = context.WithCancel(context.WithoutCancel(client))
	}
	l.unwatch = context.AfterFunc(client, func() {
		if !errors.Is(client.Err(), context.DeadlineExceeded) {
			l.leave()
		}
	})
	x.link = l
	return r.WithContext(ctx)
}

// leave records that the client reads no more. It ends the request at once, or after the time that the meter asks for. The slots are
// free in the meantime, because the client may be back.
func (l *link) leave() {
	l.once.Do(func() {
		var wait time.Duration
		if m := l.meter.Load(); m != nil && !l.isCut.Load() {
			wait = m.Leave()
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

// readOn reads the rest of the answer after the client has left, if the usage is about to come.
func (l *link) readOn() {
	if l.leave(); l.isReadingOn {
		_, _ = io.Copy(io.Discard, l.meter.Load()) // the meter has the result in any case
	}
}

// end ends the request to the upstream, and frees what l has.
func (l *link) end() {
	l.unwatch()
	l.cancel()
}
