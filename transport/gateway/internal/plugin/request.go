package plugin

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A Request is the state of one request that the proxy shares with its Call. Only one goroutine uses it at a time.
type Request struct {
	// Only the proxy changes these fields.
	Proxy    Proxy
	Route    *policy.Route
	Pool     *upstream.Pool
	IsLogged bool  // the gateway has an access log
	Received int64 // length of the answer's body so far
	IsBroken bool  // the answer broke off for a reason other than the client disconnecting

	Admission    admit.Request
	Reservations Reservations
	Body         *body.Buffer // the body if the gateway holds it whole, or nil
	Upstream     upstream.Selection
	Forwarding   Forwarding
	Log          LogLine
	Waited       time.Duration // for the reservations of other calls
}

// Forwarding has the options that a Call sets for the proxy.
type Forwarding struct {
	Retry        upstream.Options // HasLeft may be nil; the proxy sets Buffer
	MaxPause     time.Duration    // of the response; 0 for the route's idle_timeout
	DelaysStop   bool             // a graceful stop waits for the request; only Begin may set it
	DropsKeys    bool             // the upstream must not get the client's policy.KeyHeaders
	Uncompressed bool             // the upstream must not compress the response
	NeedsRelease bool             // Call.Release runs even without reservations
	Client       context.Context  //nolint:containedctx // the client's context if OnAdmitted has replaced it, or nil
}

// A Proxy is what a Call may ask of the proxy.
type Proxy interface {
	// ReadBody reads the whole body of r into Request.Body. It returns false if it has refused r. Unless early is nil, it checks the
	// limits before it reads a large body. A compressed body stays so until the caller uses Decompress.
	ReadBody(w http.ResponseWriter, r *http.Request, early EarlyCheck) bool

	// Readmit checks the limits that are in the verdict of an admitted request, and adds their reservations. It returns the refusal, or nil.
	Readmit(r *http.Request) *problem.Problem

	// Refuse answers r with p, unless the context of r has ended.
	Refuse(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// RefuseLate answers r with p if the context of r may have ended, but the client can still read the answer.
	RefuseLate(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// Transferred returns the bytes that have passed so far, in both directions.
	Transferred() int64
}

// An EarlyCheck knows which limits can refuse a request before its body is read.
type EarlyCheck interface {
	CostsTokens(r *http.Request, l *policy.Limit) bool // r costs tokens under l, whatever its body contains
	MayWait() bool                                     // Call.Reconsider would wait after the current denial
}

// Reset prepares q for the next request of a proxy, but keeps its slices.
func (q *Request) Reset(p Proxy, s *Services) {
	q.Admission.Reset()
	clear(q.Reservations.All)
	*q = Request{Proxy: p, Admission: q.Admission, Reservations: Reservations{All: q.Reservations.All[:0], request: &q.Admission, services: s}}
}

// Verdict returns the limits of q and the decisions on them.
func (q *Request) Verdict() *verdict.Verdict { return &q.Admission.Verdict }

// Caller returns the caller of q, or nil if it is not known.
func (q *Request) Caller() *policy.Caller { return q.Admission.Attributes.Caller }

// ByteCost returns the actual cost of q so far if l counts bytes. It is 0 for other units.
func (q *Request) ByteCost(l *verdict.Limit) int64 {
	if l.Unit != verdict.Bytes {
		return 0
	}
	return min(q.Proxy.Transferred(), q.MaxCost(l.Unit))
}

// MaxCost returns the largest cost in the unit u that q is charged. Unless a limit is larger, it is bucket.MaxCost, which empties
// any of the buckets, and which holders of all releases accept. Money has no such bound, because that cost is one dollar.
func (q *Request) MaxCost(u verdict.Unit) int64 { return MaxCostOf(q.Verdict().Limits, u) }

// MaxCostOf is MaxCost for a request with the given limits.
func MaxCostOf(limits []verdict.Limit, u verdict.Unit) int64 {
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

// IsQuota reports whether l grants all its tokens at once, either one time or once per window.
func IsQuota(l bucket.Limit) bool {
	return l.Tokens == 0 && l.Window != bucket.Concurrency && l.Window != bucket.DenyAll && l.Window != bucket.Sliding
}

// NoRoom refuses a body for which the gateway has no room.
func NoRoom() *problem.Problem {
	f := problem.New("no-room", http.StatusServiceUnavailable, "Too many large requests",
		"The gateway has no buffer space for another request body of this size (see --max-body-memory and --max-body-files)")
	f.RetryIn(time.Second)
	return f
}

// BodyTooLarge refuses a body of more than most bytes.
func BodyTooLarge(most int64) *problem.Problem {
	return problem.New("too-large", http.StatusRequestEntityTooLarge, "Content too large", fmt.Sprintf("the body exceeds %d bytes", most))
}
