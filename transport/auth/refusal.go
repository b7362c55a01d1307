package auth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/internal/unjudged"
)

// A refusal is any answer but 200. It is an RFC 9457 problem, which some proxies forward to the client.
type refusal struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`

	Limit        string `json:"limit,omitempty"`          // set in denials
	DeniedBy     string `json:"denied_by,omitempty"`      // set in denials: the name of the limit, never the key
	RetryAfterMS *int64 `json:"retry_after_ms,omitempty"` // set in denials; -1 if waiting does not help

	after   time.Duration // for Retry-After; there is none if this is 0 or bucket.Never
	auth    string        // value of WWW-Authenticate; "" for none
	mistake error         // wrapped by the error that is counted if the proxy is set up wrongly; nil for other refusals
}

// problemPrefix is the prefix of all types of problems.
const problemPrefix = "urn:noria:problem:"

// noRoute returns the answer for an unknown route or, if a reason is given, for a route that does not work for sub-requests.
func noRoute(why string) refusal {
	f := refusal{Type: problemPrefix + "no-route", Title: "There is nothing here", Status: http.StatusNotFound, Detail: why, mistake: transport.ErrNotFound}
	if why == "" {
		f.Detail = "the policy has no route of that name; want " + Path + "ROUTE"
	}
	return f
}

// badDeny returns the answer for a query parameter "deny" that is neither 429 nor 403.
func badDeny(deny string) *refusal {
	if _, err := strconv.Atoi(deny); err != nil || len(deny) > 3 {
		deny = "no number"
	}
	return badRequest("deny is " + deny + "; want 429 or 403")
}

// badOriginal returns the answer for invalid headers of a proxy.
func badOriginal(err error) *refusal { return badRequest(err.Error()) }

func badRequest(detail string) *refusal {
	return &refusal{
		Type: problemPrefix + "bad-request", Title: "The request is not valid", Status: http.StatusBadRequest, Detail: detail,
		mistake: transport.ErrRequest,
	}
}

// clientGone returns the answer for a client that has disconnected. Only logs show it.
func clientGone() *refusal {
	const closed = 499 // nginx's status for a request whose client went away
	return &refusal{Type: problemPrefix + "canceled", Title: "The caller went away", Status: closed}
}

// unknownCaller returns the answer for a request whose credentials are invalid, or cannot be checked.
func unknownCaller(err error) *refusal {
	if errors.Is(err, identity.ErrUnavailable) {
		return &refusal{
			Type: problemPrefix + "credentials-unknown", Title: "The credentials cannot be checked", Status: http.StatusServiceUnavailable,
			Detail: "the keys to check them with are not there yet; try again soon", after: time.Second,
		}
	}
	return &refusal{Type: problemPrefix + "unauthorized", Title: "The credentials are not valid", Status: http.StatusUnauthorized, Detail: err.Error(), auth: identity.Challenge(err)}
}

// queueFull returns the answer for a request that would have to wait for too long, or that finds the queue full.
func queueFull(delay time.Duration, status int) *refusal {
	ms := api.Milliseconds(delay)
	return &refusal{
		Type: problemPrefix + "queue-full", Title: "Too many requests wait", Status: status,
		Detail: "too many requests wait for their turn; try again when Retry-After has passed", RetryAfterMS: &ms, after: delay,
	}
}

// undecided returns the answer for a request on which the limiter returned err.
func undecided(logger *slog.Logger, err error) *refusal {
	if errors.Is(err, context.Canceled) {
		return clientGone()
	}
	told := transport.FailureOf(err)
	if told.Code == codes.Internal {
		logger.Error("sub-request not decided", "err", err)
	}
	// told.Detail may contain names and addresses of nodes, which clients should not see.
	return &refusal{Type: told.Type, Title: told.Title, Status: told.Status, Detail: "the request could not be decided on", after: told.RetryAfter}
}

// denial returns the answer for a denied request. It renames limits in q.applied as api.Deny does.
func (q *subRequest) denial() *refusal {
	d := api.Deny(q.applied, func(i int) (bucket.OnLost, int64) { return q.limits[i].OnLost, q.reqs[i].Cost })
	a, ms := &q.applied[d.Main], api.Milliseconds(d.After)
	f := refusal{
		Type: problemPrefix + "denied", Title: "Too many requests", Status: q.denied, Detail: d.Detail,
		Limit: a.Limit.String(), DeniedBy: a.Name, RetryAfterMS: &ms, after: d.After,
	}
	if d.Lost {
		f.Type, f.Title, f.Status = problemPrefix+"undecided", "The limit cannot be decided on", http.StatusServiceUnavailable
	}
	return &f
}

// refuse sends f. It counts a sub-request that no limit has judged, because some proxies then admit the request.
func (h *Handler) refuse(w http.ResponseWriter, r *http.Request, f refusal) {
	if f.mistake != nil {
		unjudged.CounterOf(h.config.Limiter).CountUnjudged(unjudged.KindOf(f.mistake), fmt.Errorf("%w: %s", f.mistake, f.Detail))
	}
	writeRefusal(w, r, f)
}

// writeRefusal sends f as a problem.
func writeRefusal(w http.ResponseWriter, r *http.Request, f refusal) {
	body, err := json.Marshal(f)
	if err != nil {
		http.Error(w, f.Title, f.Status)
		return
	}
	body = append(body, '\n')
	h := w.Header()
	h.Set("Content-Type", "application/problem+json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("Cache-Control", "no-store")
	if f.auth != "" {
		h.Set("WWW-Authenticate", f.auth)
	}
	if f.after > 0 && f.after != bucket.Never && h.Get("Retry-After") == "" {
		h.Set("Retry-After", strconv.FormatInt(int64((f.after+time.Second-1)/time.Second), 10))
	}
	w.WriteHeader(f.Status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body) // an error means that the client is gone
	}
}
