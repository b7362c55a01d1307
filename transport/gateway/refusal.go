package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// statusClientGone is nginx's status for a request whose client has disconnected. It appears only in logs.
const statusClientGone = 499

// A refusal is an answer of the gateway itself. In JSON it is an RFC 9457 problem.
type refusal struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`

	Limit        string `json:"limit,omitempty"`          // of a denial
	DeniedBy     string `json:"denied_by,omitempty"`      // of a denial: the name of the limit, never the key
	RetryAfterMS *int64 `json:"retry_after_ms,omitempty"` // of a denial: -1 if waiting does not help

	param  string        // the invalid field of a call
	code   int           // JSON-RPC code; 0 selects the one that fits Status
	tokens bool          // the limit that denied the request counts tokens
	quota  bool          // that limit is a quota that is used up
	after  time.Duration // wait before a retry; 0 if unknown, bucket.Never if a retry does not help
	auth   string        // value of WWW-Authenticate, or ""
	late   bool          // the request has timed out, but the client can still read the answer
}

// problemPrefix is the prefix of the types of all problems.
const problemPrefix = "urn:noria:problem:"

func noRoute() refusal {
	return refusal{Type: problemPrefix + "no-route", Title: "There is nothing here", Status: http.StatusNotFound, Detail: "no route takes this host, method and path"}
}

func badMethod(method string) refusal {
	return refusal{
		Type: problemPrefix + "bad-method", Title: "The method is not forwarded", Status: http.StatusMethodNotAllowed,
		Detail: method + " would show the client what the gateway adds for the upstream, or lead around it",
	}
}

func badUpstream() refusal {
	return refusal{Type: problemPrefix + "upstream", Title: "The upstream cannot be reached", Status: http.StatusBadGateway, Detail: "the gateway's log says more"}
}

func slowUpstream() refusal {
	return refusal{Type: problemPrefix + "upstream-timeout", Title: "The upstream does not answer in time", Status: http.StatusGatewayTimeout, Detail: "the gateway's log says more"}
}

func noWebSocket(path string) refusal {
	return refusal{
		Type: problemPrefix + "no-websocket", Title: "No WebSockets here", Status: http.StatusUpgradeRequired,
		Detail: "a limit counts tokens, which are not counted in a WebSocket; send the call by POST to " + path,
	}
}

func headerTooLarge(most int64) refusal {
	return refusal{
		Type: problemPrefix + "header-too-large", Title: "The header is too large", Status: http.StatusRequestHeaderFieldsTooLarge,
		Detail: fmt.Sprintf("want at most %d bytes", most),
	}
}

func bodyTooLarge(most int64) refusal {
	return refusal{
		Type: problemPrefix + "too-large", Title: "The request is too large", Status: http.StatusRequestEntityTooLarge,
		Detail: fmt.Sprintf("the body has more than %d bytes", most),
	}
}

func badCall(reason, param string) refusal {
	return refusal{Type: problemPrefix + "bad-request", Title: "The request is not valid", Status: http.StatusBadRequest, Detail: reason, param: param}
}

// noRoom refuses a body for which the gateway has no room.
func noRoom() refusal {
	return refusal{
		Type: problemPrefix + "no-room", Title: "Too many large requests", Status: http.StatusServiceUnavailable,
		Detail: "the gateway has no room for another body of this size beside those that it holds, which --max-body-memory and --max-body-files bound; " +
			"try again when Retry-After has passed", after: time.Second,
	}
}

// badBody returns the refusal of a request whose body could not be read because of err.
func badBody(err error) refusal {
	var (
		large *http.MaxBytesError
		wait  net.Error
	)
	switch {
	case errors.Is(err, errNoRoom):
		return noRoom()
	case errors.As(err, &large):
		return bodyTooLarge(large.Limit)
	case errors.As(err, &wait) && wait.Timeout():
		return refusal{
			Type: problemPrefix + "slow-request", Title: "The request takes too long", Status: http.StatusRequestTimeout,
			Detail: "the body did not come in time; send it without long pauses, and faster than 100 bytes a second", late: true,
		}
	}
	return badCall("the body is cut short or broken", "")
}

// unknownCaller returns the refusal of a request whose credentials were not accepted because of err.
func unknownCaller(err error) refusal {
	if errors.Is(err, identity.ErrUnavailable) {
		return refusal{
			Type: problemPrefix + "credentials-unknown", Title: "The credentials cannot be checked", Status: http.StatusServiceUnavailable,
			Detail: "the keys to check them with are not there yet; try again soon", after: time.Second,
		}
	}
	return refusal{Type: problemPrefix + "unauthorized", Title: "The credentials are not valid", Status: http.StatusUnauthorized, Detail: err.Error(), auth: identity.Challenge(err)}
}

// queueFull refuses a request that would have to wait for too long, or while the queue is full.
func queueFull(delay time.Duration) refusal {
	ms := api.Milliseconds(delay)
	return refusal{
		Type: problemPrefix + "queue-full", Title: "Too many requests wait", Status: http.StatusTooManyRequests,
		Detail: "too many requests wait for their turn; try again when Retry-After has passed", RetryAfterMS: &ms, after: delay,
	}
}

// undecided returns the refusal of a request about which the limiter could not decide because of err.
func undecided(logger *slog.Logger, err error) refusal {
	if errors.Is(err, context.Canceled) {
		return refusal{Status: statusClientGone}
	}
	failure := transport.FailureOf(err)
	if failure.Code == codes.Internal {
		logger.Error("limits could not be checked", "err", err)
	}
	// failure.Detail may contain names and addresses of nodes, so it is not sent.
	return refusal{Type: failure.Type, Title: failure.Title, Status: failure.Status, Detail: "the gateway could not decide on the request", after: failure.RetryAfter}
}

// newDenial returns the refusal for the enforced limits, at least one of which denied the request. It also adjusts RetryAfter
// in x.applied if other requests may return tokens.
func (x *exchange) newDenial(r *http.Request, firm []limitRequest) refusal {
	for i := range x.applied {
		if d := &x.applied[i].Decision; d.MayReturn(firm[i].req.Cost) {
			soon := x.retryReserved(r)
			if firm[i].limit.Unit != policy.Concurrency { // slots expire only if their gateway dies
				soon = min(soon, d.RetryAfter)
			}
			d.RetryAfter = soon
		}
	}
	d := api.Deny(x.applied, func(i int) (bucket.OnLost, int64) { return firm[i].limit.OnLost, firm[i].req.Cost })
	a, ms := &x.applied[d.Main], api.Milliseconds(d.After)
	f := refusal{
		Type: problemPrefix + "denied", Title: "Too many requests", Status: http.StatusTooManyRequests, Detail: d.Detail,
		Limit: a.Limit.String(), DeniedBy: a.Name, RetryAfterMS: &ms, tokens: firm[d.Main].limit.Unit == policy.LLMTokens, after: d.After,
	}
	x.deniedBy = a.Name
	if a.Decision.Degraded && !a.Decision.Undecided && d.After != bucket.Never {
		x.reason = "degraded"
	}
	f.quota = isQuota(a.Limit) && firm[d.Main].req.Cost <= a.Limit.Burst && d.After > time.Minute
	if a.Decision.MayReturn(firm[d.Main].req.Cost) && d.After <= time.Minute {
		f.Detail = "requests in progress have reserved the rest of the limit " + a.Name + " of " + f.Limit +
			", and will return unused tokens; try again when Retry-After has passed"
	}
	if x.fitsWithLess(&firm[d.Main]) {
		f.Detail += "; it may pass with a smaller max_tokens"
	}
	switch {
	case d.Lost:
		f.Type, f.Title, f.Status = problemPrefix+"undecided", "The limit cannot be decided on", http.StatusServiceUnavailable
	case a.Limit.Window == bucket.DenyAll:
		f.Type, f.Title, f.Status = problemPrefix+"forbidden", "The request is not allowed", http.StatusForbidden
	}
	return f
}

// fitsWithLess reports whether a request exceeds the burst of its limit only because of the maximum output that the client has set.
func (x *exchange) fitsWithLess(a *limitRequest) bool {
	return a.limit.Unit == policy.LLMTokens && a.exceedsBurst() && x.call.Stated && x.weights.Cost(llm.Usage{Input: x.call.Prompt}) < a.req.Limit.Burst
}

// retryReserved returns the Retry-After for a refusal that is due to other requests' reservations. For the first
// attempt it is a second. For a retry by an SDK it is the time that requests of the route have recently taken, because
// most SDKs give up after the third attempt.
func (x *exchange) retryReserved(r *http.Request) time.Duration {
	longest := time.Duration(x.site.longest.Load())
	switch r.Header.Get("X-Stainless-Retry-Count") { // sent by the SDKs of OpenAI and Anthropic
	case "", "0":
		return time.Second
	case "1":
		return min(max(longest, 4*time.Second), 30*time.Second)
	}
	return min(max(2*longest, 15*time.Second), 55*time.Second) // SDKs ignore a wait of more than a minute
}

// isQuota reports whether l grants all its tokens at once, either one time or once per window.
func isQuota(l bucket.Limit) bool {
	return l.Tokens == 0 && l.Window != bucket.Concurrency && l.Window != bucket.DenyAll
}

// refuse answers with f in the form that the route's clients read.
func (x *exchange) refuse(w http.ResponseWriter, r *http.Request, f refusal) {
	if r.Context().Err() != nil && !f.late || f.Status == statusClientGone {
		w.WriteHeader(statusClientGone)
		return
	}
	x.reason = cmp.Or(x.reason, strings.TrimPrefix(f.Type, problemPrefix))
	w = x.makeReadable(w, r)
	h := w.Header()
	x.writeHeaders(h)
	if f.auth != "" {
		h.Set("WWW-Authenticate", f.auth)
	}
	if isGRPC(r) {
		writeGRPC(w, r, f)
		return
	}
	if x.site.route.Kind == policy.MCP {
		x.refuseMessages(w, r, f)
		return
	}
	style, speaks := x.site.speaksLLM()
	if !speaks {
		if f.after > 0 && f.after != bucket.Never && h.Get("Retry-After") == "" {
			h.Set("Retry-After", retryAfter(f.after))
		}
		writeProblem(w, f)
		return
	}
	hard := f.after == bucket.Never
	if hard {
		f.after = 0
	}
	llm.WriteRefusal(w, style, llm.Refusal{
		Status: f.Status, Message: f.Title + ": " + f.Detail, Param: f.param, RequestID: x.id, Tokens: f.tokens, RetryAfter: f.after, Hard: hard,
		Quota: f.quota, Path: r.URL.Path,
	})
}

// writeProblem answers with f as a problem in JSON.
func writeProblem(w http.ResponseWriter, f refusal) {
	body, err := json.Marshal(f)
	if err != nil {
		http.Error(w, f.Title, f.Status)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/problem+json")
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Length", strconv.Itoa(len(body)+1)) // lets the client read the whole answer before the exchange ends; see refuseUnread
	w.WriteHeader(f.Status)
	_, _ = w.Write(append(body, '\n')) // the client may be gone
}

// retryAfter returns d in whole seconds, rounded up.
func retryAfter(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// llmBudgets returns the state of the tightest limit of each kind, for the headers of language models.
func (x *exchange) llmBudgets() (b llm.Budgets) {
	for i := range x.applied {
		a := &x.applied[i]
		d := &a.Decision
		if degraded.WasSkipped(d) || d.Degraded {
			continue
		}
		left := &llm.Budget{Limit: a.Limit.Burst, Remaining: d.Remaining, Reset: d.ResetAfter}
		to := &b.Requests
		switch x.limitRequests[i].limit.Unit {
		case policy.LLMTokens:
			to = &b.Tokens
		case policy.Requests:
		case policy.Concurrency, policy.Bytes:
			continue
		}
		if *to == nil || left.Remaining < (*to).Remaining {
			*to = left
		}
	}
	return b
}
