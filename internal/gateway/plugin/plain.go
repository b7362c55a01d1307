package plugin

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/gateway/lastevent"
	"github.com/noriahq/noria/internal/problem"
)

// EventStream is the media type of server-sent events.
const EventStream = "text/event-stream"

// Plain is the stateless Call for plain HTTP. Other Calls embed it for defaults.
type Plain struct{ Request *Request }

// BeginPlain is the Begin of plain routes. Graceful shutdown waits for paths that look like LLM calls.
func BeginPlain(q *Request, r *http.Request) Call {
	switch r.URL.Path[strings.LastIndexAny(r.URL.Path, "/:")+1:] {
	case "completions", "responses", "messages", "chat", "generate", "generateContent", "streamGenerateContent":
		q.Forwarding.DelaysShutdown = r.Method == http.MethodPost
	}
	return Plain{q}
}

// Prepare resolves the limits without reading the body.
func (c Plain) Prepare(_ http.ResponseWriter, r *http.Request, _ bool) bool {
	_ = c.Request.Admission.Resolve(r.Context()) // the verdict has the error
	return true
}

// Reconsider lets the denial stand.
func (Plain) Reconsider(*http.Request) (bool, error) { return false, nil }

// Explain keeps the wording.
func (Plain) Explain(context.Context, *problem.Problem, int) {}

// WriteRejection writes an RFC 9457 problem.
func (Plain) WriteRejection(w http.ResponseWriter, r *http.Request, p *problem.Problem) {
	p.Write(w, r)
}

// OnAdmitted returns r.
func (Plain) OnAdmitted(_ http.ResponseWriter, r *http.Request) *http.Request { return r }

// RoundTrip sends r unchanged.
func (Plain) RoundTrip(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	return next.RoundTrip(r)
}

// WriteHeaders writes the standard rate limit headers.
func (c Plain) WriteHeaders(h, _ http.Header) { c.Request.Verdict().WriteHeaders(h) }

// Observe keeps the body.
func (Plain) Observe(*http.Response) error { return nil }

// EndFinder finds the event [DONE].
func (Plain) EndFinder(res *http.Response, mediaType string) *lastevent.Finder {
	if mediaType != EventStream || res.Request.Method != http.MethodPost { // a GET may subscribe to the events of many calls
		return nil
	}
	return lastevent.New(lastevent.AtDone, true, 1)
}

// AfterRead does nothing.
func (Plain) AfterRead(context.Context) {}

// CloseBody closes body.
func (Plain) CloseBody(_ context.Context, body io.Closer) error { return body.Close() }

// OnFailure leaves the response to the proxy.
func (Plain) OnFailure(http.ResponseWriter, *http.Request, error) bool { return false }

// Release frees the slots and the unused bytes. It reports the cost to the route's scheduler, if
// any, through the request's Ticket.
func (c Plain) Release(ctx context.Context) {
	c.Request.Reservations.ReleaseUnused(ctx, c.Request.ByteCost)
	c.Request.Verdict().Ticket.Done(c.Request.ByteCost)
}

// Conclude adds nothing to the log.
func (Plain) Conclude(context.Context) {}

// Finish frees the slots and charges the bytes.
func (c Plain) Finish(ctx context.Context) {
	c.Release(ctx)
	c.Request.Reservations.SettleAll(ctx, c.Request.ByteCost)
}
