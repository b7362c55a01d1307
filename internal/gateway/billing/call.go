package billing

import (
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// A modelCall is the state of one request.
type modelCall struct {
	shared *plugin.Request
	plugin *Plugin
	rules  *rules
	route  *route
	pricer pricer
	retry  upstream.Options // method values, bound once

	request       llm.Request
	isInspected   bool            // request comes from the body, and is treated like a POST under any method
	isPinned      bool            // stored objects keep the call in one of several accounts
	renamer       renamer         // gives each upstream its own name for the model
	amender       amender         // undoes body edits that the upstream rejects
	unreserved    []verdict.Limit // usage limits under which the call is presumed free
	link          *clientLink     // nil unless metered
	slices        *slicer         // nil unless reserving incrementally
	strict        strictBound     // bounds the call's worst-case cost
	sizer         sizer           // chooses how much to reserve
	estimator     estimator
	objectCharges objectCharges // for provider-side objects, such as batches

	meter      *llm.Meter // may be nil
	isAccepted bool       // the upstream responded with success
	isMetered  bool       // usage was reported or estimated
	result     llm.Result

	rejection     llm.Refusal // LLM-specific details that a Problem lacks
	isMoneyDenial bool        // the log's Needed and Remains are money
}

func (p *Plugin) begin(rs *rules, on *route, q *plugin.Request, r *http.Request) *modelCall {
	mc, ok := p.callPool.Get().(*modelCall)
	if !ok {
		mc = p.newCall()
	}
	mc.shared, mc.rules, mc.route = q, rs, on
	mc.sizer.mc, mc.estimator.mc = mc, mc
	mc.pricer = pricer{
		prices: rs.prices.current.Load(), policy: rs.policy, route: q.Route, isStrict: on.options.Strict,
		admission: &q.Admission, request: &mc.request,
	}
	q.Forwarding = plugin.Forwarding{
		Retry: mc.retry, DelaysShutdown: r.Method == http.MethodPost || r.ContentLength != 0,
		DropsKeys:    on.hasOwnKey, // hide the caller's credential from the provider
		Uncompressed: true,         // compressed tokens cannot be counted
	}
	return mc
}

func (p *Plugin) newCall() *modelCall {
	mc := &modelCall{plugin: p}
	mc.retry = upstream.Options{
		HasLeft: func() bool { return mc.link.clientGone() || mc.amender.rejection != nil },
		Amend:   mc.amender.amend, UndoAmend: mc.amender.undo,
	}
	return mc
}

// Prepare implements plugin.Call.
func (mc *modelCall) Prepare(w http.ResponseWriter, r *http.Request, isKnown bool) bool {
	if isKnown && !mc.readCall(w, r) {
		return false
	}
	mc.resolveModels()
	_ = mc.shared.Admission.Resolve(r.Context()) // the verdict has the error
	if mc.accessCheck().reject(w, r) {
		return false
	}
	if p := (routing{mc}).apply(r); p != nil {
		mc.shared.Proxy.Reject(w, r, p)
		return false
	}
	offers{mc}.collect()
	if mc.rejectUnpriced(w, r) {
		return false
	}
	mc.planSlices(r)
	mc.boundCall(r)
	mc.setCosts()
	providerCount{mc}.setInitialEstimates()
	return true
}

// readCall parses the body. It returns false if it rejected r.
func (mc *modelCall) readCall(w http.ResponseWriter, r *http.Request) bool {
	isPost := r.Method == http.MethodPost
	if !isPost && !mc.mayRunModel(r) {
		mc.request = llm.Watch(r.URL)
		return true
	}
	if !mc.shared.Proxy.ReadBody(w, r, mc) {
		return false
	}
	if !isPost && mc.shared.HasBlankBody(r.Context()) {
		mc.request = llm.Watch(r.URL)
		mc.shared.Body.SetBody(r, true)
		return true
	}
	if r.Method == http.MethodHead {
		mc.shared.Proxy.Reject(w, r, problem.BadRequest("a HEAD request with a body cannot be metered; omit the body, or use POST"))
		return false
	}
	mc.isInspected = true
	var err error
	if mc.shared.Body, err = mc.shared.Body.Decompress(r, mc.shared.Route.MaxBody); err == nil {
		err = mc.shared.Body.Inspect(r.Context(), mc.memoryToRead(r), func(body []byte) error {
			err := mc.inspect(r, body)
			if err == nil && mc.route.hasOwnNames && mc.request.Model != "" {
				mc.renamer.sites = mc.request.FindModel(r.Header, body)
			}
			return err
		})
	}
	if err != nil {
		mc.shared.Proxy.Reject(w, r, mc.badRequest(w, err))
		return false
	}
	mc.prepareBatch(r.Context())
	mc.amender.begin(mc)
	mc.shared.Body.SetBody(r, false)
	return true
}

// inspect sets mc.request. Methods other than POST mostly manage objects, so unknown_paths: deny
// rejects them only with a model's input, and otherwise meters them.
func (mc *modelCall) inspect(r *http.Request, body []byte) (err error) {
	style, o := mc.route.style, mc.route.options
	if c := mc.shared.Caller(); c != nil && !c.Anonymous {
		o.TokenCache, o.Caller = &mc.plugin.tokenCounts, c.ID
	}
	if r.Method != http.MethodPost && o.UnknownPaths == llm.DenyUnknown {
		lenient := o
		lenient.UnknownPaths = llm.CountUnknown
		if mc.request, err = llm.Inspect(style, r.URL, r.Header, body, lenient); err != nil || !mc.request.HasInput() {
			return err
		}
	}
	mc.request, err = llm.Inspect(style, r.URL, r.Header, body, o)
	return err
}

// mayRunModel reports whether r, which is not a POST, may have a body that must be metered like one.
func (mc *modelCall) mayRunModel(r *http.Request) bool {
	if r.ContentLength == 0 || llm.ChangesObject(r.Method, r.URL.Path) {
		return false
	}
	e := llm.EndpointOf(mc.route.style, r.URL.Path)
	return mc.route.needsBodies || e != llm.Other && e != llm.Unknown
}

// memoryToRead estimates the bytes needed to parse the body, including itself and copies.
func (mc *modelCall) memoryToRead(r *http.Request) int64 {
	if strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/") {
		return 4 * mc.shared.Body.Size()
	}
	return 2 * mc.shared.Body.Size()
}

// CostsTokens implements plugin.EarlyCheck.
func (mc *modelCall) CostsTokens(r *http.Request, l *policy.Limit) bool {
	e := llm.EndpointOf(mc.route.style, r.URL.Path)
	if e == llm.Other || e == llm.Unknown && mc.route.options.UnknownPaths == llm.AllowUnknown {
		return false
	}
	return !mc.shared.Route.HasFreeModel(l) // the body may name that model
}

// setCosts sets the token and money costs, and sets aside limits under which the call is free.
func (mc *modelCall) setCosts() {
	v := mc.shared.Verdict()
	kept := v.Limits[:0]
	for _, l := range v.Limits {
		if l.Unit.IsUsage() {
			cost, isFree := mc.sizer.cost(&l)
			if !l.Blocks && (mc.request.Endpoint == llm.Other || isFree) {
				mc.unreserved = append(mc.unreserved, l)
				continue
			}
			// A zero reservation could be neither settled nor rejected.
			l.Request.Cost = min(max(cost, 1), mc.shared.MaxCost(l.Unit))
		}
		kept = append(kept, l)
	}
	v.Limits = kept
}

// OnAdmitted implements plugin.Call.
func (mc *modelCall) OnAdmitted(_ http.ResponseWriter, r *http.Request) *http.Request {
	f := &mc.shared.Forwarding
	f.Retry.IsModelCall, f.Retry.Creates = mc.request.Endpoint != llm.Other, mc.request.Endpoint == llm.Unknown || mc.request.Background
	f.Retry.HasSeparateLimit, f.Retry.Model = mc.request.HasSeparateLimit(), mc.model()
	mc.renamer.begin(mc, r)
	f.Retry.IsStream, f.Retry.HasState = mc.request.Stream, mc.request.Conversation().State != 0
	if !mc.request.IsMetered() || !mc.isInspected {
		return r
	}
	f.Client, f.NeedsRelease = r.Context(), true
	return mc.detach(r)
}

// resolveModels maps the call's models to their policy names, the main one first.
func (mc *modelCall) resolveModels() {
	q, p := &mc.shared.Admission, mc.rules.policy
	q.Models = q.Models[:0]
	if mc.request.Model != "" || len(mc.request.Models) == 0 {
		q.Models = append(q.Models, p.ModelName(mc.request.Model))
	}
	for _, named := range mc.request.Models {
		if name := p.ModelName(named); !slices.Contains(q.Models, name) {
			q.Models = append(q.Models, name)
		}
	}
	q.Attributes.Model = q.Models[0]
}

// model returns the main model's policy name, or "".
func (mc *modelCall) model() string { return mc.shared.Admission.Attributes.Model }

// reservedUsage returns the usage to reserve. The policy can cap it, because coding agents request
// far more output than they use.
func (mc *modelCall) reservedUsage() money.Counts {
	c := mc.request.Estimate()
	if mc.slices != nil {
		c[money.Output] = mc.slices.size
	}
	if most := mc.shared.Route.LLM.ReserveAtMost; most > 0 && !mc.route.countsMoney {
		c[money.Output] = min(c[money.Output], most)
	}
	return c
}
