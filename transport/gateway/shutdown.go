package gateway

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// cutGrace is the time that a stream has after Cut to complete its current event.
const cutGrace = 50 * time.Millisecond

// A shutdown tracks the LLM calls that a graceful stop waits for, and ends them when the time is up.
type shutdown struct {
	calls  atomic.Int64
	isCut  atomic.Bool
	ended  context.Context //nolint:containedctx // ends cutGrace after Cut, and with it the upstream requests of metered calls
	cancel context.CancelFunc
}

func newShutdown() *shutdown {
	ended, cancel := context.WithCancel(context.Background())
	return &shutdown{ended: ended, cancel: cancel}
}

// ModelCalls returns the number of LLM calls in progress, including those whose client has left. A graceful stop should wait for
// them. Requests that may never end, such as WebSockets and MCP listeners, do not count.
func (g *Gateway) ModelCalls() int { return int(g.shutdown.calls.Load()) }

// Cut ends metered LLM calls at the end of a graceful stop, before the server closes its connections. Streams get an error event,
// and calls without a response get the status 503. Incomplete responses are charged only for the part that was received. Cut does
// not block; ModelCalls shows when the calls have ended.
func (g *Gateway) Cut() {
	if !g.shutdown.isCut.Swap(true) {
		time.AfterFunc(cutGrace, g.shutdown.cancel)
	}
}

// isModelCall reports whether r, a request to s, calls a language model. On a plain route only its path shows that.
func isModelCall(s *site, r *http.Request) bool {
	if r.Method != http.MethodPost || s == nil || s.route.Kind == policy.MCP {
		return false
	}
	switch r.URL.Path[strings.LastIndexAny(r.URL.Path, "/:")+1:] {
	case "completions", "responses", "messages", "chat", "generate", "generateContent", "streamGenerateContent":
		return true
	}
	_, speaks := s.speaksLLM()
	return speaks
}

// guard returns the body to forward for x, which gets an error event after Cut if its API has one.
func (s *shutdown) guard(x *exchange, body io.ReadCloser) io.ReadCloser {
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
		x.reason = f.Kind()
		return &llm.Refusal{Status: f.Status, Message: f.Message(), RequestID: x.id}
	})
	return body
}

// shuttingDown returns the error of a call that Cut has ended.
func shuttingDown() refusal {
	f := newRefusal("shutdown", http.StatusServiceUnavailable, "Gateway shutting down", "The gateway stopped before the response was complete. Retry the request")
	f.late = true
	return f
}
