package billing

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/problem"
)

// maxAbandoned is the number of calls that a gateway lets finish at the same time after their clients have left.
const maxAbandoned = 1000

// A clientLink ties the request to an upstream to its client loosely. When the client leaves, the request goes on for as long as the usage
// of its answer is worth waiting for.
type clientLink struct {
	client      context.Context    //nolint:containedctx // ends when the client disconnects
	cancel      context.CancelFunc // ends the request to the upstream
	unwatch     func() bool
	unwatchCut  func() bool
	freeSlots   func()
	plugin      *Plugin
	ended       <-chan struct{} // closed when the request to the upstream has ended
	finishWait  time.Duration   // the time that the call may take to finish without its client, or 0
	drains      bool            // the call is a stream that finishes without its client
	meter       atomic.Pointer[llm.Meter]
	once        sync.Once
	isReadingOn bool // set within once
}

// detach returns r with a context that the client's leaving does not end at once. The caller must call mc.link.end.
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
	if (l.drains || mc.strict.isOn && !mc.request.Stream) && client.Err() == nil {
		l.finishWait = mc.shared.Route.Timeout + time.Second // the route's own timeout comes first
	}
	l.unwatch = context.AfterFunc(client, func() {
		if !errors.Is(client.Err(), context.DeadlineExceeded) {
			l.leave(true)
		}
	})
	l.unwatchCut = context.AfterFunc(mc.plugin.shutdown.ended, l.cancel) //nolint:contextcheck // the gateway outlives the request
	mc.link = l
	return r.WithContext(ctx)
}

// leave records that the client reads no more. It ends the request at once, or after the time that the meter asks for. The slots are
// free in the meantime, because the client may be back. mayDrain is false if the gateway or the upstream has ended the response.
func (l *clientLink) leave(mayDrain bool) {
	l.once.Do(func() {
		var wait time.Duration
		m := l.meter.Load()
		if l.isReadingOn = l.drains && mayDrain && (m == nil || !m.Evidence().HasEnded) && l.letFinish(); l.isReadingOn {
			return
		}
		if m != nil && !l.plugin.shutdown.isCut.Load() {
			wait = m.Leave()
		}
		if l.isReadingOn = !l.drains && (m == nil || wait > 0) && l.letFinish(); l.isReadingOn {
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

// letFinish lets a stream that drains, or a strict call without a stream, go on to its usage report, and reports whether it does.
// The call keeps its slots, because the upstream is still working.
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

// hasLeft reports whether the client has disconnected. l may be nil.
func (l *clientLink) hasLeft() bool { return l != nil && errors.Is(l.client.Err(), context.Canceled) }

// readOn reads the rest of the answer after the client has left, if the usage is about to come.
func (l *clientLink) readOn(mayDrain bool) {
	l.leave(mayDrain)
	if l.isReadingOn {
		_, _ = io.Copy(io.Discard, l.meter.Load()) // the meter has the result in any case
	}
}

// end ends the request to the upstream, and frees what l has.
func (l *clientLink) end() {
	l.unwatch()
	l.unwatchCut()
	l.cancel()
}

// cutGrace is the time that a stream has after Cut to complete its current event.
const cutGrace = 50 * time.Millisecond

// A shutdown ends the LLM calls that a graceful stop waits for when the time is up.
type shutdown struct {
	isCut  atomic.Bool
	ended  context.Context //nolint:containedctx // ends cutGrace after Cut, and with it the upstream requests of metered calls
	cancel context.CancelFunc
}

func newShutdown() *shutdown {
	ended, cancel := context.WithCancel(context.Background())
	return &shutdown{ended: ended, cancel: cancel}
}

// Cut ends all metered calls. It does not block.
func (p *Plugin) Cut() {
	if !p.shutdown.isCut.Swap(true) {
		time.AfterFunc(cutGrace, p.shutdown.cancel)
	}
}

// guard returns the body to forward for mc, which gets an error event after Cut if its API has one.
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
		if !s.isCut.Load() {
			return nil
		}
		f := shuttingDown()
		mc.shared.Log.Reason = f.Kind()
		return &llm.Refusal{Status: f.Status, Message: f.Message(), RequestID: mc.shared.Reservations.ID}
	})
	return body
}

// shuttingDown returns the error of a call that Cut has ended.
func shuttingDown() *problem.Problem {
	return problem.New("shutdown", http.StatusServiceUnavailable, "Gateway shutting down", "The gateway stopped before the response was complete. Retry the request")
}
