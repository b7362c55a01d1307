package admit

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/internal/apikey"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A route is a route of a policy with the queue of its requests at this node.
type route struct {
	*policy.Route
	usesAddress bool // a limit reads client.ip
	readsBody   bool // caches ReadsBody
	waiting     atomic.Int64
}

var _ verdict.BoundedQueue = (*route)(nil)

func newRoute(r *policy.Route) *route {
	return &route{Route: r, readsBody: r.ReadsBody(), usesAddress: slices.ContainsFunc(r.Limits, func(l *policy.Limit) bool { return l.Uses("client.ip") })}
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

// AttributesOf returns the attributes of r, which comes from its client or through a proxy, without its caller. The argument on is
// r's route in v.Policy.
func (v *Version) AttributesOf(on *policy.Route, r *http.Request) policy.Attributes {
	a := policy.Attributes{Header: r.Header, Host: r.Host, Method: r.Method, Query: r.URL.RawQuery}
	a.Path, a.IsExactPath = on.Respell(r.URL)
	a.ClientIP, a.FullIP = v.Callers.ClientIPs(r)
	if v.routes[on].usesAddress {
		v.Callers.WarnUntrusted(r)
	}
	return a
}

// A Request is one request on its way to a verdict. An adapter calls Identify, ReadBody and Resolve, and then lets the Verdict decide. One
// goroutine uses a Request at a time. It may be used again, and then allocates little.
type Request struct {
	// Attributes are those of the request, with its caller. An adapter that reads the body adds the model.
	Attributes policy.Attributes

	// Models are the models that the request names, as policy.Policy.ModelName returns them, the main one first. Resolve refuses
	// more than 16, and sets Attributes.Model to the first. If there are none, Attributes.Model counts.
	Models []string

	// Verdict has the limits that Resolve found, each with a cost of 1. An adapter that counts other units changes the costs.
	Verdict verdict.Verdict

	version  *Version
	route    *route
	unknown  error  // why the caller is not known
	keyOwner string // the ID to which the request's revoked or expired API key belongs, or ""
	met      policy.Met
	keys     []string
	ends     []int // for each of Models, the end of its limits in met; empty if all limits apply to all models
}

// Identify begins a request with the attributes a on a route of v.Policy, and finds its caller by the credentials in r. The error is
// that of identity.Finder.Caller, or cluster.ErrNotReady while the node lacks a ledger that could change the verdict. After an error
// the request still has to be resolved and decided on, but its body is not needed.
func (q *Request) Identify(v *Version, on *policy.Route, a policy.Attributes, r *http.Request) error {
	q.version, q.route, q.Attributes, q.keyOwner = v, v.routes[on], a, ""
	if v.ledger.IsLoading() && (len(on.Limits) > 0 || v.Policy.Identities.Keys != nil) {
		q.Attributes.Caller, q.unknown = nil, cluster.ErrNotReady
		return q.unknown
	}
	q.Attributes.Caller, q.unknown = v.Callers.Caller(r)
	if errors.Is(q.unknown, identity.ErrCredentials) && readsLoginMetadata(on, &q.Attributes) {
		q.Attributes.Caller, q.unknown = &policy.Caller{Tier: v.Policy.Identities.AnonymousTier, Anonymous: true}, nil
	}
	if q.unknown != nil {
		_, q.keyOwner = v.Callers.KeyOf(r)
		return q.unknown
	}
	if ids := &v.Policy.Identities; v.traffic != nil && (ids.JWT != nil || ids.Header != nil) { // API keys can be looked up by ID
		if who, c := q.sender(), q.Attributes.Caller; who.ID != "" {
			v.traffic.AddCaller(telemetry.Caller{Who: who, Tier: c.Tier, Org: c.Org, At: time.Now()})
		}
	}
	return nil
}

// sender returns the caller of q, or its address if the caller has no ID.
func (q *Request) sender() telemetry.Who {
	if c := q.Attributes.Caller; c != nil && c.ID != "" {
		return telemetry.Who{ID: c.ID, Namesake: c.Namesake}
	}
	if q.keyOwner != "" {
		return telemetry.Who{ID: q.keyOwner}
	}
	return telemetry.Who{Address: q.Attributes.ClientIP}
}

// Recorder returns the recorder for r, a request under v. If Identify has not found its caller, the owner of its API key counts.
func (q *Request) Recorder(v *Version, r *http.Request) verdict.Recorder {
	if q.Attributes.Caller == nil {
		_, q.keyOwner = v.Callers.KeyOf(r)
	}
	return verdict.Recorder{Traffic: v.traffic, Who: q.sender()}
}

// Resolve replaces q.Verdict by one with the limits of the request. On a route of kind MCP these are the limits of all the given
// messages. The error is not nil if the request needs credentials that it does not have, or if they cannot be checked. The verdict
// is a rejection then, and also after a *policy.BodyError or too many models. A bucket that several of q.Models share is in the verdict once.
// Resolve may be called again, with other models.
func (q *Request) Resolve(ctx context.Context, messages ...policy.Message) error {
	q.resetMet()
	var undecided error
	var scheduled *policy.Message // the first message that has to wait in the scheduler
	switch {
	case q.unknown != nil:
	case len(q.Models) > maxModels:
		return q.refuseModels()
	case len(q.Models) > 0:
		undecided = q.meetModels()
	case len(messages) == 0:
		undecided = q.route.Meet(&q.Attributes, &q.met)
	default:
		for i := range messages {
			q.Attributes.Message = &messages[i]
			undecided = errors.Join(undecided, q.route.Meet(&q.Attributes, &q.met))
			if q.route.Scheduler != nil && scheduled == nil && q.meetsScheduler() {
				scheduled = &messages[i]
			}
		}
		q.Attributes.Message = nil
	}
	q.logUndecided(ctx, undecided)
	err := q.conclude()
	if err == nil && q.route.Scheduler != nil {
		q.Verdict.Ticket = q.newTicket(ctx, scheduled)
	}
	return err
}

// logUndecided logs the error of a condition, unless it is nil.
func (q *Request) logUndecided(ctx context.Context, undecided error) {
	if undecided != nil {
		q.version.logger.Log(ctx, policy.LogLevel(undecided), "cannot evaluate a condition; treating it as true", "route", q.route.Name, "err", undecided)
	}
}

// ResolveEarly is Resolve for a request whose body was not read. It leaves out the limits that depend on the body.
func (q *Request) ResolveEarly() error {
	q.meetEarly()
	return q.conclude()
}

// ResolveUnknown is Resolve for a request that counts as one with wrong credentials, whichever it has. The verdict has only limits by
// address, and refuses the request for the given reason if they allow it.
func (q *Request) ResolveUnknown(reason error) {
	q.Attributes.Caller, q.unknown = nil, reason
	_ = q.conclude() // it returns reason
}

// meetEarly fills q.met with the limits that do not depend on the body.
func (q *Request) meetEarly() {
	q.resetMet()
	_ = q.route.MeetEarly(&q.Attributes, &q.met) // Resolve logs such errors, for requests that are not refused anyway
}

// resetMet empties q.met, and gives it the overrides in force.
func (q *Request) resetMet() {
	q.met.Reset()
	q.ends = q.ends[:0]
	q.met.Overrides = q.version.currentOverrides()
}

// conclude fills q.Verdict from q.met.
func (q *Request) conclude() error {
	q.Verdict.Reset()
	q.Verdict.Queue, q.Verdict.Recorder = q.route, verdict.Recorder{Traffic: q.version.traffic, Who: q.sender()}
	q.Verdict.Schedulers = q.version.schedulers
	err := q.unknown
	if err == nil {
		err = q.version.Callers.Admit(q.Attributes.Caller, &q.met)
	}
	switch {
	case err == nil && q.met.BodyError() != nil:
		return q.rejectBody(q.met.BodyError())
	case err == nil:
		q.addLimits(false)
		if len(q.ends) > 1 && len(q.Verdict.Limits) > cluster.MaxChecks {
			return q.refuseModels()
		}
	case errors.Is(err, cluster.ErrNotReady):
		q.Verdict.Unknown = problem.Unchecked(err)
	case errors.Is(err, identity.ErrUnavailable):
		detail := "The token verification keys have not been loaded yet"
		if errors.Is(err, apikey.ErrUntrusted) {
			detail = err.Error()
		}
		q.Verdict.Unknown = problem.New("credentials-unknown", http.StatusServiceUnavailable, "Credential verification unavailable", detail).RetryIn(time.Second)
	default:
		q.Verdict.Unknown = problem.Unauthorized(err.Error())
		q.Verdict.Unknown.Challenge = identity.Challenge(err)
		q.meetEarly()
		q.addLimits(true)
	}
	return err
}

// failedCredentials is the last part of the keys that count requests without valid credentials. These have their own buckets, so that
// a stale key cannot lock out valid keys at its address.
const failedCredentials = "3?401"

// countsByAddress reports whether a request without valid credentials is charged to the i-th limit in q.met. Only limits by address
// can tell such senders apart. An amount of the policy that denies
// everything would hide that credentials help. An override that blocks an address counts, or its guesses would have no bound.
func (q *Request) countsByAddress(i int) bool {
	l := q.met.Limit(i)
	if !l.Count.IsZero() && !l.Count.Has(http.StatusUnauthorized) && q.met.Bucket(i).Window != bucket.DenyAll {
		return false
	}
	return l.Unit == policy.Requests && (q.met.Bucket(i).Window != bucket.DenyAll || q.met.IsOverridden(i)) && slices.Contains(l.KeyParts(), "client.ip")
}

// addLimits adds the limits in q.met to the verdict, or only those that count by address. Decisions, headers and refusals
// all read a limit's amount from there.
func (q *Request) addLimits(byAddress bool) {
	units := [...]verdict.Unit{
		policy.Requests: verdict.Requests, policy.LLMTokens: verdict.Tokens, policy.Concurrency: verdict.Slots, policy.Bytes: verdict.Bytes,
		policy.USD: verdict.Money,
	}
	q.keys = q.met.Keys(q.keys[:0])
	q.Verdict.Limits = slices.Grow(q.Verdict.Limits, len(q.keys))
	for i, key := range q.keys {
		l, amount := q.met.Limit(i), q.met.Bucket(i)
		if byAddress {
			if !q.countsByAddress(i) {
				continue
			}
			key += failedCredentials
		}
		models := q.modelsOf(i)
		if len(q.ends) > 1 && q.mergeLimit(key, models) {
			continue
		}
		q.Verdict.Limits = append(q.Verdict.Limits, verdict.Limit{
			Name: l.Name, Message: l.Message, Models: models, Unit: units[l.Unit], Shadow: l.Shadow, Blocks: amount.Window == bucket.DenyAll && q.met.IsOverridden(i),
			Scheduled: q.route.Schedules(l),
			Request:   bucket.Request{Key: key, Limit: amount, Cost: 1, OnLost: l.OnLost, Durability: l.Durability, ColdStart: l.ColdStart},
		})
		if !byAddress && !l.Count.IsZero() { // otherwise the status is known to be 401
			added := &q.Verdict.Limits[len(q.Verdict.Limits)-1]
			added.Count = &l.Count
			if q.route.MayClear(&q.Attributes) {
				added.Clear = &l.Clear
			}
		}
	}
}

// Reset drops everything that q refers to, but keeps its memory.
func (q *Request) Reset() {
	q.met.Reset()
	q.Verdict.Reset()
	clear(q.keys)
	clear(q.Models)
	*q = Request{Models: q.Models[:0], Verdict: q.Verdict, met: q.met, keys: q.keys[:0], ends: q.ends[:0]}
}
