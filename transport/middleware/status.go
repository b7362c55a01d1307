package middleware

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/httpstatus"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// ByStatus returns limits that count only responses with a status in counted, such as "401, 403". A status in cleared, such as
// "2xx" or "" for none, resets the key's count and strikes. ByStatus sets Met.Count and Met.Clear, and panics if an argument is not valid.
//
// HTTP reserves the cost before the handler runs, and settles it before the status is sent. Requests wait for up to Config.MaxHold
// while others have reserved the rest. A panic counts as 500. Unless 200 is counted, a disconnect cancels the handler's context only
// once the status is written, or after 30 s.
//
// The handler must write its status to the ResponseWriter that it gets, so wrap the whole router of gin or echo. If it writes
// nothing, the status is 200 only if the writer comes directly from net/http. Otherwise the request counts, and a warning is logged.
func ByStatus(limits HTTPLimits, counted, cleared string) HTTPLimits {
	count, reset := parseStatuses(counted), parseStatuses(cleared)
	if limits == nil || count.IsZero() || !count.Intersect(reset).IsZero() {
		panic(fmt.Errorf("%w: ByStatus counts %q and clears %q; expected limits, a status to count, and no status in both lists", ErrConfig, counted, cleared))
	}
	return func(r *http.Request) ([]Met, error) {
		met, err := limits(r)
		met = slices.Clone(met) // limits may share its result between requests
		for i := range met {
			met[i].Count, met[i].Clear = &count, &reset
		}
		return met, err
	}
}

func parseStatuses(list string) httpstatus.Set {
	set, err := httpstatus.Parse(strings.Fields(strings.ReplaceAll(list, ",", " "))...)
	if err != nil {
		panic(fmt.Errorf("%w: ByStatus: %w", ErrConfig, err))
	}
	return set
}

// checkCounting returns an error if a limit counts by status and g cannot enforce that.
func (g *guard) checkCounting(met []Met) error {
	for i := range met {
		var fix string
		switch m := &met[i]; {
		case m.Count == nil && m.Clear == nil:
			continue
		case m.Count == nil || m.Count.IsZero():
			fix = "a status in Met.Count"
		case g.settler == nil:
			fix = "middleware.HTTP and a Checker with a Settle method; elsewhere, use Limiter.Try"
		case m.Request.Limit.Queue > 0 || m.Request.Limit.Window == bucket.Concurrency:
			fix = "a rate, quota or window without a queue"
		default:
			continue
		}
		return fmt.Errorf("%w: limit %q counts by response status, which requires %s", ErrConfig, met[i].Name, fix)
	}
	return nil
}

// decideAttempt is decide for a request that counts by status. It leaves the reservations of an admitted request in a.
func (g *guard) decideAttempt(ctx context.Context, v *verdict.Verdict, a *settle.Attempt) (*problem.Problem, error) {
	v.Reserver = reserver{g.settler, v}
	v.Reserver.Plan()
	refusal, err := g.decide(ctx, v)
	if a.Begin(g.settler, v.Limits); refusal == nil {
		return nil, err
	}
	if a.Refund(ctx); ctx.Err() != nil || slices.ContainsFunc(v.Applied, verdict.MayHaveReserved) {
		g.settler.CancelUndecided(v.Limits)
	}
	return refusal, err
}

// A reserver is the verdict.Reserver of a request that counts by status.
type reserver struct {
	*settle.Settler
	verdict *verdict.Verdict
}

// Plan implements verdict.Reserver.
func (r reserver) Plan() {
	id := rand.Text()
	for i := range r.verdict.Limits {
		if l := &r.verdict.Limits[i]; l.CountsByStatus() {
			l.Request.Reserve, l.Request.ID = settle.SpendLifetime, id
		}
	}
}

// A statusWriter settles an attempt before it passes on the final status.
type statusWriter struct {
	http.ResponseWriter
	request *http.Request
	attempt settle.Attempt
}

// serve calls next, and settles the attempt however that ends.
func (w *statusWriter) serve(ctx context.Context, next http.Handler, warn *ratelog.Warner) {
	ctx, stop := w.attempt.Detach(ctx)
	defer stop()
	w.request = w.request.WithContext(ctx)
	defer func() { // the attempt is still open after a panic, or if the client has left
		if w.hasClientLeft() {
			w.attempt.Abandon(ctx)
		}
		w.attempt.Fail(ctx, http.StatusInternalServerError)
	}()
	switch next.ServeHTTP(w, w.request); {
	case !w.attempt.IsOpen(), w.hasClientLeft():
	case isStandardWriter(w.ResponseWriter):
		w.attempt.Respond(ctx, http.StatusOK)
	default:
		warn.Log("request counted because its response status is unknown", "the handler wrote nothing to the middleware's ResponseWriter",
			"help", "call WriteHeader in the handler, or put the middleware around the whole router")
		w.attempt.Abandon(ctx)
	}
}

// isStandardWriter reports whether w is the server's own writer, where no status means 200. A framework may write the status
// past the middleware, or after it has returned. Taking that for 200 would let failed logins clear the count.
func isStandardWriter(w http.ResponseWriter) bool {
	switch w := w.(type) {
	case *statusWriter:
		return isStandardWriter(w.ResponseWriter)
	case interface{ Unwrap() http.ResponseWriter }:
		return false
	case interface{ SetWriteDeadline(time.Time) error }: // wrappers leave this to Unwrap
		return true
	}
	return false
}

func (w *statusWriter) hasClientLeft() bool {
	return errors.Is(w.request.Context().Err(), context.Canceled)
}

func (w *statusWriter) onStatus(status int) {
	switch {
	case status < http.StatusOK && status != http.StatusSwitchingProtocols: // the final status follows
	case status >= problem.ClientGone && w.hasClientLeft(): // it reports the cancellation, not the result
		w.attempt.Abandon(w.request.Context())
	default:
		w.attempt.Respond(w.request.Context(), status)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *statusWriter) WriteHeader(status int) {
	w.onStatus(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *statusWriter) Write(p []byte) (int, error) {
	w.onStatus(http.StatusOK)
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *statusWriter) Flush() { _ = w.FlushError() }

// FlushError is Flush for http.ResponseController.
func (w *statusWriter) FlushError() error {
	w.onStatus(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Hijack implements http.Hijacker. It stands for 101 if the request asks for an upgrade. Otherwise the status stays unknown.
func (w *statusWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffer, err := http.NewResponseController(w.ResponseWriter).Hijack()
	switch {
	case err != nil:
	case w.request.Header.Get("Upgrade") != "":
		w.onStatus(http.StatusSwitchingProtocols)
	default:
		w.attempt.Abandon(w.request.Context())
	}
	return conn, buffer, err
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
