package admit

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// This file authenticates a request and builds its verdict: the limits that apply and, later, their
// decisions. Route.Meet collects the matching limits in a policy.Met. Its error, undecided, reports
// conditions that could not be evaluated. API keys and overrides set at run time come from the
// ledger, the cluster's replicated settings. A ticket is the request's handle in its route's
// scheduler.

// A route adds this node's request queue to a policy route.
type route struct {
	*policy.Route
	usesAddress bool // a limit reads client.ip
	readsBody   bool // caches ReadsBody
	waiting     atomic.Int64
}

var _ verdict.BoundedQueue = (*route)(nil)

func newRoute(r *policy.Route) *route {
	return &route{
		Route: r, readsBody: r.ReadsBody(),
		usesAddress: slices.ContainsFunc(r.Limits, func(l *policy.Limit) bool { return l.Uses("client.ip") }),
	}
}

// Enter implements verdict.Queue.
func (r *route) Enter(delay time.Duration) bool {
	for delay <= r.Queue.Wait {
		n := r.waiting.Load()
		if n >= int64(max(1, r.Queue.Requests)) {
			break
		}
		if r.waiting.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// MaxWait returns the longest delay that Enter accepts.
func (r *route) MaxWait() time.Duration { return r.Queue.Wait }

// Leave implements verdict.Queue.
func (r *route) Leave() { r.waiting.Add(-1) }

// AttributesOf returns the attributes of r, except its caller. on is r's routing in v.Policy, and has a route.
func (v *Version) AttributesOf(on policy.Routing, r *http.Request) policy.Attributes {
	a := policy.Attributes{
		Header: r.Header, Host: r.Host, Method: strings.ToUpper(r.Method), Query: r.URL.RawQuery,
		Others: on.Others, IsOverridden: on.IsOverridden,
	}
	a.Path, a.IsExactPath = on.Route.Respell(r.URL)
	a.ClientIP, a.FullIP = v.Callers.ClientIPs(r)
	if v.routes[on.Route].usesAddress {
		v.Callers.WarnUntrusted(r)
	}
	return a
}

// A Request builds the verdict for one request: call Identify, ReadBody and Resolve, and then let
// the Verdict decide. It is not safe for concurrent use. Reusing it saves allocations.
type Request struct {
	// Attributes are those of the request, with its caller. An adapter that reads the body adds the model.
	Attributes policy.Attributes

	// Models are the requested models, as policy.Policy.ModelName returns them, the main one first.
	// Resolve rejects more than 16, and copies the first to Attributes.Model, which counts if there
	// are none.
	Models []string

	// NeedsCredentials makes Identify reject an anonymous caller whom the request's routes would admit.
	NeedsCredentials bool

	// Verdict has the limits that Resolve found, each with a cost of 1. An adapter that counts
	// other units changes the costs.
	Verdict verdict.Verdict

	version  *Version
	route    *route
	unknown  error            // why the caller is not known
	keyOwner string           // the owner of the request's revoked or expired API key, or ""
	readings *target.Readings // nil unless the path has dot segments
	matched  policy.Met
	keys     []string
	ends     []int // for each of Models, the end of its limits in matched; empty if all limits apply to all models
}

// Identify begins a request on a route of v.Policy, and authenticates r. It returns the error of
// identity.Finder.Caller or Require, or cluster.ErrNotReady while relevant keys or overrides are loading. The
// request must then still be resolved and decided, but without its body.
func (q *Request) Identify(v *Version, on *policy.Route, a policy.Attributes, r *http.Request) error {
	q.version, q.route, q.Attributes, q.keyOwner = v, v.routes[on], a, ""
	q.readings = target.ReadingsOf(r.URL)
	if v.ledger.IsLoading() && (len(on.Limits) > 0 || len(a.Others) > 0 || v.Policy.Identities.Keys != nil) {
		q.Attributes.Caller, q.unknown = nil, cluster.ErrNotReady
		return q.unknown
	}
	q.Attributes.Caller, q.unknown = q.authenticate(r)
	if q.unknown != nil {
		return q.unknown
	}
	if ids := &v.Policy.Identities; v.traffic != nil && (ids.JWT != nil || ids.Header != nil) { // API keys can be looked up by ID
		if who, c := q.sender(), q.Attributes.Caller; who.ID != "" {
			v.traffic.AddCaller(telemetry.Caller{Who: who, Tier: c.Tier, Org: c.Org, At: time.Now()})
		}
	}
	return nil
}

// authenticate returns r's caller if q's routes admit it.
func (q *Request) authenticate(r *http.Request) (*policy.Caller, error) {
	callers := q.version.Callers
	c, err := callers.Caller(r)
	isClosed := q.NeedsCredentials || q.anyRoute(deniesAnonymous)
	if err == nil && c.Anonymous && isClosed {
		err = callers.Require(c)
	}
	if err == nil {
		return c, nil
	}
	_, owner := callers.KeyOf(r)
	// Where no identity matters, credentials that are not Noria's belong to the application's own login.
	isForeign := owner == "" && !isClosed && !q.anyRoute(func(r *policy.Route) bool { return r.UsesIdentity })
	if isForeign || errors.Is(err, identity.ErrCredentials) && readsLoginMetadata(q.route.Route, &q.Attributes) {
		return &policy.Caller{Tier: q.version.Policy.Identities.AnonymousTier, Anonymous: true}, nil
	}
	q.keyOwner = owner
	return nil, err
}

func deniesAnonymous(r *policy.Route) bool { return r.DenyAnonymous }

// anyRoute reports whether is holds for q's route, or for that of another reading.
func (q *Request) anyRoute(is func(*policy.Route) bool) bool {
	return is(q.route.Route) || slices.ContainsFunc(q.Attributes.Others, func(other policy.Reading) bool { return is(other.Route) })
}

// sender returns the caller of q, or its address if the caller has no ID. Namesake marks a token or
// proxy identity whose ID an API key also has.
func (q *Request) sender() telemetry.Who {
	if c := q.Attributes.Caller; c != nil && c.ID != "" {
		return telemetry.Who{ID: c.ID, Namesake: c.Namesake}
	}
	if q.keyOwner != "" {
		return telemetry.Who{ID: q.keyOwner}
	}
	return telemetry.Who{Address: q.Attributes.ClientIP}
}

// Recorder returns the recorder for r, a request under v. If Identify has not found its caller, the
// owner of its API key counts.
func (q *Request) Recorder(v *Version, r *http.Request) verdict.Recorder {
	if q.Attributes.Caller == nil {
		_, q.keyOwner = v.Callers.KeyOf(r)
	}
	return verdict.Recorder{Traffic: v.traffic, Who: q.sender()}
}

// Resolve fills q.Verdict with the request's limits, or those of all messages on an MCP route. A
// bucket that several models share appears once. Missing or unverifiable credentials, a
// *policy.BodyError, too many models and dot segments that affect the limits return an error, and
// make the verdict a rejection. Resolve may be repeated with other models.
func (q *Request) Resolve(ctx context.Context, messages ...policy.Message) error {
	switch {
	case q.unknown != nil:
		q.resetMatched()
		return q.buildVerdict()
	case len(q.Models) > maxModels:
		q.resetMatched()
		return q.rejectModels()
	case q.readings != nil && !q.hasOnePlacement(messages):
		q.resetMatched()
		q.resetVerdict()
		q.Verdict.Unknown = target.Ambiguous()
		return errDotSegments
	}
	scheduled, undecided := q.match(messages)
	q.logConditionError(ctx, undecided)
	err := q.buildVerdict()
	if err == nil && q.route.Scheduler != nil {
		q.Verdict.Ticket = q.newTicket(ctx, scheduled)
	}
	return err
}

// match fills q.matched. scheduled is the first message that has to wait in the scheduler, or nil.
func (q *Request) match(messages []policy.Message) (scheduled *policy.Message, undecided error) {
	q.resetMatched()
	switch {
	case len(q.Models) > 0:
		return nil, q.matchModels()
	case len(messages) == 0:
		return nil, q.route.Meet(&q.Attributes, &q.matched)
	}
	for i := range messages {
		q.Attributes.Message = &messages[i]
		undecided = errors.Join(undecided, q.route.Meet(&q.Attributes, &q.matched))
		if q.route.Scheduler != nil && scheduled == nil && q.matchesScheduler() {
			scheduled = &messages[i]
		}
	}
	q.Attributes.Message = nil
	return scheduled, undecided
}

func (q *Request) logConditionError(ctx context.Context, undecided error) {
	if undecided != nil {
		q.version.logger.Log(ctx, policy.LogLevel(undecided), "cannot evaluate a condition; treating it as true",
			"route", q.route.Name, "err", undecided)
	}
}

// ResolveEarly is Resolve without the limits that depend on the body.
func (q *Request) ResolveEarly() error {
	q.matchEarly()
	return q.buildVerdict()
}

// ResolveUnknown treats the credentials as invalid: the verdict charges only per-address limits,
// and rejects with reason if they pass.
func (q *Request) ResolveUnknown(reason error) {
	q.Attributes.Caller, q.unknown = nil, reason
	_ = q.buildVerdict() // it returns reason
}

// matchEarly finds the limits that do not depend on the body.
func (q *Request) matchEarly() {
	q.resetMatched()
	_ = q.route.MeetEarly(&q.Attributes, &q.matched) // Resolve logs such errors, unless the request is rejected anyway
}

func (q *Request) resetMatched() {
	q.matched.Reset()
	q.ends = q.ends[:0]
	q.matched.Overrides = q.version.currentOverrides()
}

func (q *Request) resetVerdict() {
	q.Verdict.Reset()
	q.Verdict.Queue, q.Verdict.Recorder = q.route, verdict.Recorder{Traffic: q.version.traffic, Who: q.sender()}
	q.Verdict.Schedulers = q.version.schedulers
}

func (q *Request) buildVerdict() error {
	q.resetVerdict()
	err := q.unknown
	if err == nil && q.Attributes.Caller.Anonymous && q.matched.NeedsIdentity() { // other denials are left to the limits
		err = q.version.Callers.Require(q.Attributes.Caller)
	}
	switch {
	case err == nil && q.matched.BodyError() != nil:
		return q.rejectBody(q.matched.BodyError())
	case err == nil:
		q.addLimits()
		if len(q.ends) > 1 && len(q.Verdict.Limits) > protocol.MaxChecks {
			return q.rejectModels()
		}
	case errors.Is(err, cluster.ErrNotReady):
		q.Verdict.Unknown = problem.Unchecked(err)
	case errors.Is(err, identity.ErrUnavailable):
		detail := "The token verification keys have not been loaded yet"
		if errors.Is(err, apikey.ErrUntrusted) {
			detail = err.Error()
		}
		q.Verdict.Unknown = problem.New("credentials-unknown", http.StatusServiceUnavailable,
			"Credential verification unavailable", detail).RetryIn(time.Second)
	default:
		q.Verdict.Unknown = problem.Unauthorized(err.Error())
		q.Verdict.Unknown.Challenge = identity.Challenge(err)
		q.addAddressLimits(failedCredentials)
	}
	return err
}

// addLimits adds the matched limits to the verdict.
func (q *Request) addLimits() {
	q.keys = q.matched.Keys(q.keys[:0])
	q.Verdict.Limits = slices.Grow(q.Verdict.Limits, len(q.keys))
	for i, key := range q.keys {
		if len(q.ends) > 1 && q.mergeLimit(key, q.modelsOf(i)) {
			continue
		}
		added := q.verdictLimit(i, key)
		if l := q.matched.Limit(i); !l.Count.IsZero() {
			added.Count = &l.Count
			if q.route.MayClear(&q.Attributes) && !q.matched.IsRespelled(i) {
				added.Clear = &l.Clear
			}
		}
		q.Verdict.Limits = append(q.Verdict.Limits, added)
	}
}

// verdictLimit returns the i-th matched limit with a cost of 1, charged whatever the response status.
func (q *Request) verdictLimit(i int, key string) verdict.Limit {
	units := [...]verdict.Unit{
		policy.Requests: verdict.Requests, policy.LLMTokens: verdict.Tokens, policy.Concurrency: verdict.Slots, policy.Bytes: verdict.Bytes,
		policy.USD: verdict.Money,
	}
	l, amount := q.matched.Limit(i), q.matched.Bucket(i)
	return verdict.Limit{
		Name: l.Name, Message: l.Message, Models: q.modelsOf(i), Unit: units[l.Unit], Shadow: l.Shadow,
		Blocks:    amount.Window == bucket.DenyAll && q.matched.IsOverridden(i),
		Scheduled: q.route.Schedules(l), Upstreams: q.route.UpstreamsOf(l),
		Request: bucket.Request{Key: key, Limit: amount, Cost: 1, OnLost: l.OnLost, Durability: l.Durability, ColdStart: l.ColdStart},
	}
}

// Reset drops everything that q refers to, but keeps its memory.
func (q *Request) Reset() {
	q.matched.Reset()
	q.Verdict.Reset()
	clear(q.keys)
	clear(q.Models)
	*q = Request{Models: q.Models[:0], Verdict: q.Verdict, matched: q.matched, keys: q.keys[:0], ends: q.ends[:0]}
}
