package billing

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/problem"
)

// Providers report usage at the end of a response. After a client disconnects, the gateway may
// therefore drain the response: read on to that report. Strict calls are those whose worst-case
// cost the gateway bounds. A slicer is a stream that reserves its output incrementally.

// maxAbandoned limits concurrent calls that continue after a client disconnect.
const maxAbandoned = 1000

// A clientLink lets an upstream request outlive its client while the usage report is worth waiting for.
type clientLink struct {
	client       context.Context    //nolint:containedctx // ends when the client disconnects
	cancel       context.CancelFunc // cancels the upstream request
	unwatch      func() bool
	unwatchAbort func() bool
	freeSlots    func()
	plugin       *Plugin
	ended        <-chan struct{} // closed when it ends
	finishWait   time.Duration   // time allowed without a client, or 0
	drains       bool            // a stream that finishes without its client
	meter        atomic.Pointer[llm.Meter]
	once         sync.Once
	keepsReading bool // set within once
}

// detach shields r from client cancellation. The caller must call mc.link.end.
func (mc *modelCall) detach(r *http.Request) *http.Request {
	client := r.Context()
	l := &clientLink{client: client, freeSlots: mc.shared.Reservations.SlotReleaser(client), plugin: mc.plugin}
	l.drains = mc.request.Stream && mc.estimator.drains()
	var ctx context.Context
	if deadline, ok := client.Deadline(); ok {
		ctx, l.cancel = context.WithDeadline(context.WithoutCancel(client), deadline)
	} else {
		ctx, l.cancel = context.WithCancel(context.WithoutCancel(client))
	}
	l.ended = ctx.Done()
	if (l.drains || mc.estimator.finishesUnstreamed()) && client.Err() == nil {
		l.finishWait = mc.shared.Route.Timeout + time.Second // the route's own timeout comes first
	}
	l.unwatch = context.AfterFunc(client, func() {
		if !errors.Is(client.Err(), context.DeadlineExceeded) {
			l.onDisconnect(true)
		}
	})
	l.unwatchAbort = context.AfterFunc(mc.plugin.shutdown.ended, l.cancel) //nolint:contextcheck // the gateway outlives the request
	mc.link = l
	return r.WithContext(ctx)
}

// onDisconnect cancels the request, immediately or after the meter's grace period, during which the
// slots are free in case the client returns. mayDrain is false if the gateway or upstream ended the
// response.
func (l *clientLink) onDisconnect(mayDrain bool) {
	l.once.Do(func() {
		var wait time.Duration
		m := l.meter.Load()
		if l.keepsReading = l.drains && mayDrain && (m == nil || !m.Evidence().HasEnded) && l.letFinish(); l.keepsReading {
			return
		}
		if m != nil && !l.plugin.shutdown.isAborting.Load() {
			wait = m.Leave()
		}
		if l.keepsReading = !l.drains && (m == nil || wait > 0) && l.letFinish(); l.keepsReading {
			return
		}
		if wait == 0 {
			l.cancel()
			return
		}
		l.keepsReading = true
		time.AfterFunc(wait, l.cancel)
		l.freeSlots()
	})
}

// letFinish reports whether it lets the call run to its usage report. The call keeps its slots,
// because the upstream is still working.
func (l *clientLink) letFinish() bool {
	p := l.plugin
	if l.finishWait == 0 {
		return false
	}
	if p.abandoned.Add(1) > maxAbandoned {
		p.abandoned.Add(-1)
		return false
	}
	go func() {
		defer p.abandoned.Add(-1)
		select {
		case <-l.ended:
		case <-time.After(l.finishWait):
		}
		l.cancel()
	}()
	return true
}

// clientGone accepts a nil l.
func (l *clientLink) clientGone() bool {
	return l != nil && errors.Is(l.client.Err(), context.Canceled)
}

// readRemaining reads on after a disconnect if usage is expected.
func (l *clientLink) readRemaining(mayDrain bool) {
	l.onDisconnect(mayDrain)
	if l.keepsReading {
		_, _ = io.Copy(io.Discard, l.meter.Load()) // the meter has a result either way
	}
}

func (l *clientLink) end() {
	l.unwatch()
	l.unwatchAbort()
	l.cancel()
}

// abortGrace lets a stream complete its current event.
const abortGrace = 50 * time.Millisecond

// A shutdown aborts LLM calls when the graceful shutdown period is over.
type shutdown struct {
	isAborting atomic.Bool
	ended      context.Context //nolint:containedctx // ends abortGrace after AbortCalls, and with it the upstream requests of metered calls
	cancel     context.CancelFunc
}

func newShutdown() *shutdown {
	ended, cancel := context.WithCancel(context.Background())
	return &shutdown{ended: ended, cancel: cancel}
}

// AbortCalls ends all metered calls. It does not block.
func (p *Plugin) AbortCalls() {
	if !p.shutdown.isAborting.Swap(true) {
		time.AfterFunc(abortGrace, p.shutdown.cancel)
	}
}

// guard wraps body to emit an error event after AbortCalls, if its API has one.
func (s *shutdown) guard(mc *modelCall, body io.ReadCloser) io.ReadCloser {
	var stream *llm.EarlyEnder
	switch b := body.(type) {
	case *slicer:
		stream = b.stream
	case *llm.Meter:
		if stream = b.NewEarlyEnder(); stream == nil {
			return body
		}
		body = stream
	default:
		return body
	}
	stream.EndWhen(func() *llm.Refusal {
		if !s.isAborting.Load() {
			return nil
		}
		f := shuttingDown()
		mc.shared.Log.Reason = f.Kind()
		return &llm.Refusal{Status: f.Status, Message: f.Message(), RequestID: mc.shared.Reservations.ID}
	})
	return body
}

func shuttingDown() *problem.Problem {
	return problem.New("shutdown", http.StatusServiceUnavailable, "Gateway shutting down",
		"The gateway stopped before the response was complete. Retry the request")
}
