package gateway

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/settle"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/gateway/mcp"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// An exchange is a request with its answer. Only one goroutine uses it at a time.
type exchange struct {
	gateway *Gateway
	rules   *rules
	site    *site
	prices  *money.Prices // those in force when the request arrived
	body    *upload       // nil if there is none
	payload *payload      // the body if the gateway holds it whole, or nil

	request      admit.Request
	reservations []reserved      // in the order of the verdict's limits
	id           string          // ID of its reservations; "" before the first one
	call         llm.Request     // on routes of language models
	isUnread     bool            // the request is refused before its body is read
	addedOptions bool            // the gateway added stream_options to the body
	unreserved   []verdict.Limit // limits of tokens or money for which the call is free, unless its answer shows otherwise
	mcp          mcpCall         // on routes of kind mcp
	link         *link           // nil unless the answer is metered
	slices       *slicer         // nil unless the call reserves in slices
	bound        bound
	booking      booking
	carried      mcp.Body // on routes of kind mcp
	upstream     upstream.Selection
	progress     *pauses // nil before the answer begins
	tunnel       *tunnel // nil unless the connection was upgraded
	outcome      outcome

	writer http.ResponseWriter // to the client

	// Fields for the access log and metrics.
	deniedBy      string        // name of the limit that refused the request
	needed, left  *int64        // as in the problem of that refusal
	reason        string        // why the gateway answered the request itself
	isMoneyDenial bool          // needed and left are amounts of money
	waited        time.Duration // for the reservations of other calls
	answerBegan   time.Time     // when the upstream's answer began, or zero
}

// newExchange returns an exchange on s. It reuses the memory of earlier exchanges.
func (g *Gateway) newExchange(r *rules, s *site) *exchange {
	x, ok := g.free.Get().(*exchange)
	if !ok {
		x = &exchange{gateway: g}
	}
	x.rules, x.site, x.prices = r, s, r.prices.current.Load()
	return x
}

// reset resets x for the next exchange, but keeps its slices.
func (x *exchange) reset() {
	x.request.Reset()
	clear(x.reservations)
	*x = exchange{gateway: x.gateway, request: x.request, reservations: x.reservations[:0]}
}

// verdict returns the limits of x and the decisions on them.
func (x *exchange) verdict() *verdict.Verdict { return &x.request.Verdict }

// caller returns the caller of x, or nil if it is not known.
func (x *exchange) caller() *policy.Caller { return x.request.Attributes.Caller }

// A reserved pairs a limit in the verdict with the reservation that it has made.
type reserved struct {
	*verdict.Limit
	reservation *settle.Reservation
}

// An outcome is the result of an exchange.
type outcome struct {
	answered bool       // the upstream answered without an error
	metered  bool       // usage was reported or estimated
	result   llm.Result // of an answered call to a language model
	bytes    int64      // length of the answer's body
	broken   bool       // the answer broke off for a reason other than the client disconnecting
}

// tier returns the tier of the caller, or "".
func (x *exchange) tier() string {
	if c := x.caller(); c != nil {
		return c.Tier
	}
	return ""
}

// conclude completes the outcome of x, whose answer has ended. It charges only the received part of an incomplete answer if the
// upstream failed or the gateway is stopping. Streams are always charged in this way.
func (x *exchange) conclude(ctx context.Context) {
	o := &x.outcome
	if x.progress != nil {
		o.bytes = x.progress.bytes
	}
	if !o.metered {
		return
	}
	if r := &o.result; len(r.Parts) > 0 && !r.Exact && !x.call.Stream && (o.broken || x.gateway.shutdown.isCut.Load()) {
		perToken, output := max(x.site.options.CharsPerToken, 1), &r.Parts[0].Counts[usage.Output]
		*output = min(*output, (o.bytes+perToken-1)/perToken)
	}
	x.book(ctx, &o.result)
}

// exchangeKey is the key of an exchange in the context of its request.
type exchangeKey struct{}

// exchangeOf returns the exchange to which r, a request to an upstream, belongs.
func exchangeOf(r *http.Request) *exchange {
	x, _ := r.Context().Value(exchangeKey{}).(*exchange)
	return x
}

// admit decides about r. It returns the request to forward, or nil if it has answered r.
func (x *exchange) admit(w http.ResponseWriter, r *http.Request) *http.Request {
	ctx := context.WithValue(r.Context(), exchangeKey{}, x)
	r = r.WithContext(ctx)
	if !x.checkSize(w, r) {
		return nil
	}
	if isPreflight(r) {
		if x.answerPreflight(w, r) {
			return nil
		}
		return r
	}
	v, route := x.rules.Version, x.site.route
	isKnown := x.request.Identify(v, route, v.AttributesOf(route, r), r) == nil
	if isKnown && (!x.readCall(w, r) || !x.readMessages(w, r)) {
		return nil
	}
	x.nameModels()
	_ = x.request.Resolve(ctx, x.carried.Messages...) // the verdict has the error
	if x.refuseUncounted(w, r) || x.refuseUnpriced(w, r) {
		return nil
	}
	x.planSlices(r)
	x.boundCall(r)
	x.setCosts(r)
	if f := x.decide(r); f.Problem != nil {
		x.refuse(w, r, f)
		return nil
	}
	if !x.usePass(w, r) {
		return nil
	}
	return r
}

// finish settles all reservations of the exchange. After the call, nothing may write to the client or use x.
func (x *exchange) finish(ctx context.Context) {
	x.upstream.End()
	if x.progress != nil {
		x.gateway.stalls.remove(x.progress)
	}
	x.payload.free()
	if x.link != nil {
		x.link.end()
	}
	if x.outcome.metered {
		x.countUsage(&x.outcome.result)
		x.warnIfCutOff(&x.outcome.result)
	}
	if len(x.reservations) > 0 {
		x.site.recordDuration(time.Since(x.reservations[0].reservation.Made()))
	}
	x.settleAll(ctx)
	x.markThresholds()
	x.reset()
	x.gateway.free.Put(x)
}

// maxCost returns the largest cost in the unit u that x is charged. Unless a limit is larger, it is bucket.MaxCost, which empties
// any of the buckets, and which holders of all releases accept. Money has no such bound, because that cost is one dollar.
func (x *exchange) maxCost(u verdict.Unit) int64 { return maxCostOf(x.verdict().Limits, u) }

// maxCostOf is maxCost for a request with the given limits.
func maxCostOf(limits []verdict.Limit, u verdict.Unit) int64 {
	if u == verdict.Money {
		return bucket.MaxQuota
	}
	for i := range limits {
		if limits[i].Unit == u && limits[i].Request.Limit.Burst > bucket.MaxCost {
			return bucket.MaxQuota
		}
	}
	return bucket.MaxCost
}

// actualCost returns the actual cost of the exchange under l, if it ends with o. It is 0 for units without an
// actual cost.
func (x *exchange) actualCost(l *verdict.Limit, o *outcome) int64 {
	switch u := l.Unit; u {
	case verdict.Tokens, verdict.Money:
		return min(x.tokenCost(l, &o.result), x.maxCost(u))
	case verdict.Bytes:
		sent := o.bytes
		if x.body != nil {
			sent += x.body.read.Load()
		}
		if x.tunnel != nil {
			sent += x.tunnel.passed.Load()
		}
		return min(sent, x.maxCost(u))
	case verdict.Requests, verdict.Slots:
	}
	return 0
}

// readCall reads the body of a call to a language model, if the route is for such calls. It reports whether the request may
// go on. If not, it has answered the request.
func (x *exchange) readCall(w http.ResponseWriter, r *http.Request) bool {
	style, yes := x.site.speaksLLM()
	if !yes {
		return true
	}
	if r.Method != http.MethodPost {
		x.call = llm.Watch(r.URL)
		return true
	}
	if !x.readBody(w, r) {
		return false
	}
	options := x.site.options
	options.KeepStreamOptions = options.KeepStreamOptions || x.site.refusesOptions.Load()
	err := x.decompressPayload(r)
	if err == nil {
		err = x.payload.inspect(r.Context(), x.memoryToRead(r), func(body []byte) (err error) {
			x.call, err = llm.Inspect(style, r.URL, r.Header, body, options)
			return err
		})
	}
	if err != nil {
		x.refuse(w, r, x.badRequest(w, err))
		return false
	}
	x.prepareBatch(r.Context())
	x.payload.edit = x.call.Edit
	x.addedOptions = x.payload.edit.Text != ""
	x.payload.setBody(r, false)
	return true
}

// memoryToRead returns the approximate memory in bytes that is needed to parse the messages in r's body. It includes the body
// itself and any copies.
func (x *exchange) memoryToRead(r *http.Request) int64 {
	if x.site.route.Kind == policy.MCP || strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		return 4 * x.payload.size
	}
	return 2 * x.payload.size
}

// badRequest returns the refusal of a call to a language model that could not be read because of err.
func (x *exchange) badRequest(w http.ResponseWriter, err error) refusal {
	if errors.Is(err, errNoRoom) {
		return noRoom()
	}
	f := badCall(err.Error())
	var wrong *llm.RequestError
	if !errors.As(err, &wrong) {
		return f
	}
	f.param = wrong.Param
	switch wrong.Status {
	case http.StatusRequestEntityTooLarge:
		f = bodyTooLarge(x.site.route.MaxBody)
		f.Detail = problem.Sentence(wrong.Reason)
	case http.StatusUnsupportedMediaType:
		f.Reword("encoding", wrong.Status, "Unsupported content encoding")
		w.Header().Set("Accept-Encoding", llm.AcceptEncoding)
	case http.StatusForbidden:
		f.Reword("unknown-path", wrong.Status, "Path not allowed")
	}
	return f
}
