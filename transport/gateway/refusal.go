package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/degraded"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A refusal is an answer of the gateway itself: a problem, with the fields that the other forms of errors need.
type refusal struct {
	*problem.Problem

	param  string // the invalid field of a call
	code   int    // JSON-RPC code; 0 selects the one that fits Status
	tokens bool   // the limit that denied the request counts tokens
	quota  bool   // that limit is a quota that is used up
	late   bool   // the request has timed out, but the client can still read the answer
}

func newRefusal(kind string, status int, title, detail string) refusal {
	return refusal{Problem: problem.New(kind, status, title, detail)}
}

func badUpstream() refusal {
	return newRefusal("upstream", http.StatusBadGateway, "Upstream unreachable", "See the gateway's log for details")
}

func slowUpstream() refusal {
	return newRefusal("upstream-timeout", http.StatusGatewayTimeout, "Upstream timeout", "See the gateway's log for details")
}

func noWebSocket(path string) refusal {
	return newRefusal("no-websocket", http.StatusUpgradeRequired, "WebSocket not supported",
		"A token limit applies, and tokens cannot be counted over a WebSocket. Send the request by POST to "+path)
}

func headerTooLarge(most int64) refusal {
	return newRefusal("header-too-large", http.StatusRequestHeaderFieldsTooLarge, "Request headers too large", fmt.Sprintf("The headers exceed %d bytes", most))
}

func bodyTooLarge(most int64) refusal {
	return newRefusal("too-large", http.StatusRequestEntityTooLarge, "Content too large", fmt.Sprintf("the body exceeds %d bytes", most))
}

func badCall(reason string) refusal { return refusal{Problem: problem.BadRequest(reason)} }

// noRoom refuses a body for which the gateway has no room.
func noRoom() refusal {
	f := newRefusal("no-room", http.StatusServiceUnavailable, "Too many large requests",
		"The gateway has no buffer space for another request body of this size (see --max-body-memory and --max-body-files)")
	f.RetryIn(time.Second)
	return f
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
		f := newRefusal("slow-request", http.StatusRequestTimeout, "Request timeout",
			"Timed out reading the request body. Send it without long pauses, at more than 100 bytes per second")
		f.late = true
		return f
	}
	return badCall("The request body is truncated or malformed")
}

// newDenial returns the refusal of a request that the verdict does not allow. It adds what only a gateway knows: whether other
// requests may soon return tokens, and whether a smaller call would pass.
func (x *exchange) newDenial(r *http.Request) refusal {
	v := x.verdict()
	for i := range v.Applied {
		if d := &v.Applied[i].Decision; d.MayReturn(v.Limits[i].Request.Cost) {
			soon := x.retryReserved(r)
			if v.Limits[i].Unit != verdict.Slots { // slots expire only if their gateway dies
				soon = min(soon, d.RetryAfter)
			}
			d.RetryAfter = soon
		}
	}
	p, by := v.Refusal()
	defer v.Record(p, by) // with the final detail
	f := refusal{Problem: p}
	if by < 0 || v.IsQueueFull() {
		return f
	}
	a, l := &v.Applied[by], &v.Limits[by]
	x.deniedBy, x.needed, x.left = a.Name, p.Needed, p.Left
	if a.Decision.Degraded && !a.Decision.Undecided && f.After != bucket.Never {
		x.reason = "degraded"
	}
	f.tokens, f.quota = l.Unit.IsUsage(), isQuota(a.Limit) && l.Request.Cost <= a.Limit.Burst && f.After > time.Minute
	hint := strings.TrimPrefix(f.Detail, f.Reason()) // goes last, after the sentences that are added here
	f.Detail = f.Reason()
	switch {
	case l.Unit == verdict.Money:
		x.explainBudget(r.Context(), &f, by)
		x.isMoneyDenial = true
	case isAloneLimit(l):
		f.Detail = "Requests of unknown cost run one at a time per caller. The cost of this request is unknown because " +
			"part of its prompt is stored at the provider or its output has no maximum"
	case l.Unit != verdict.Slots && a.Decision.MayReturn(l.Request.Cost) && f.After <= time.Minute:
		f.Detail += ". In-flight requests have reserved the rest and will return unused tokens"
	}
	if x.isUnread && (l.Unit.IsUsage() || l.Unit == verdict.Bytes) {
		f.Detail = strings.Replace(f.Detail, ": requested ", ": requested at least ", 1)
	}
	if x.bound.isOn && x.slices == nil {
		if tokens := x.fittingMaximum(); tokens > 0 {
			f.Detail += fmt.Sprintf(". The request would fit with a max_tokens of %d", tokens)
		}
	} else if x.fitsWithLess(l) {
		f.Detail += ". The request may fit with a smaller max_tokens"
	}
	f.Detail += hint
	if a.Limit.Window == bucket.DenyAll && f.Status == http.StatusTooManyRequests {
		f.Reword("forbidden", http.StatusForbidden, "Request blocked")
	}
	return f
}

// fitsWithLess reports whether a request exceeds the burst of l only because of the maximum output that the client has set.
func (x *exchange) fitsWithLess(l *verdict.Limit) bool {
	if !l.Unit.IsUsage() || !l.ExceedsBurst() || !x.call.Stated {
		return false
	}
	prompt, _ := x.mostCost(l, &usage.Counts{usage.Input: x.call.Prompt})
	return prompt < l.Request.Limit.Burst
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
	if r.Context().Err() != nil && !f.late || f.Status == problem.ClientGone {
		w.WriteHeader(problem.ClientGone)
		return
	}
	x.reason = cmp.Or(x.reason, f.Kind())
	w = x.makeReadable(w, r)
	h := w.Header()
	x.writeHeaders(h)
	if f.Challenge != "" {
		h.Set("WWW-Authenticate", f.Challenge)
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
		f.Write(w, r)
		return
	}
	hard := f.After == bucket.Never
	if hard {
		f.After = 0
	}
	llm.WriteRefusal(w, style, llm.Refusal{
		Status: f.Status, Message: f.Message(), Param: f.param, RequestID: x.id, Tokens: f.tokens, RetryAfter: f.After, Hard: hard,
		Quota: f.quota, Path: r.URL.Path,
	})
}

// llmBudgets returns the state of the tightest limit of each kind, for the headers of language models.
func (x *exchange) llmBudgets() (b llm.Budgets) {
	v := x.verdict()
	for i := range v.Applied {
		a := &v.Applied[i]
		d := &a.Decision
		if degraded.WasSkipped(d) || d.Degraded {
			continue
		}
		left := &llm.Budget{Limit: a.Limit.Burst, Remaining: d.Remaining, Reset: d.ResetAfter}
		to := &b.Requests
		switch v.Limits[i].Unit {
		case verdict.Tokens:
			to = &b.Tokens
		case verdict.Requests:
		case verdict.Slots, verdict.Bytes, verdict.Money:
			continue
		}
		if *to == nil || left.Remaining < (*to).Remaining {
			*to = left
		}
	}
	return b
}
