package plugin

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// A Request is the state shared by the proxy and a Call. It is not safe for concurrent use.
type Request struct {
	// Only the proxy changes these fields.
	Proxy    Proxy
	Route    *policy.Route
	Pool     *upstream.Pool
	IsLogged bool  // the gateway has an access log
	Received int64 // response body bytes so far
	IsBroken bool  // the response failed, other than by a client disconnect

	Admission    admit.Request
	Reservations Reservations
	Body         *body.Buffer // nil unless buffered
	Upstream     upstream.Selection
	Forwarding   Forwarding
	Log          LogLine
	Waited       time.Duration // for the reservations of other calls
}

// Forwarding has the options that a Call sets for the proxy.
type Forwarding struct {
	Retry          upstream.Options // HasLeft may be nil; the proxy sets Buffer
	IdleTimeout    time.Duration    // of the response; 0 for the route's idle_timeout
	DelaysShutdown bool             // only Begin may set it
	DropsKeys      bool             // the upstream must not get the client's policy.KeyHeaders
	Uncompressed   bool             // the upstream must not compress the response
	NeedsRelease   bool             // Call.Release runs even without reservations
	Client         context.Context  //nolint:containedctx // the client's context if OnAdmitted has replaced it, or nil
}

// A Proxy is the gateway as seen by a Call.
type Proxy interface {
	// ReadBody buffers r's body in Request.Body, without decompressing it. With early, it checks
	// limits before reading a large body. It returns false if it rejected r.
	ReadBody(w http.ResponseWriter, r *http.Request, early EarlyCheck) bool

	// Readmit rechecks an admitted request's current limits and adds their reservations. It returns
	// any rejection.
	Readmit(r *http.Request) *problem.Problem

	// Reject rejects r with p, unless r's context has ended.
	Reject(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// RejectLate rejects r even if its context has ended.
	RejectLate(w http.ResponseWriter, r *http.Request, p *problem.Problem)

	// Transferred returns the bytes so far, in both directions.
	Transferred() int64
}

// An EarlyCheck knows which limits can reject a request before its body is read.
type EarlyCheck interface {
	CostsTokens(r *http.Request, l *policy.Limit) bool // r costs tokens under l, whatever its body contains
	MayWait() bool                                     // Call.Reconsider would wait after the current denial
}

// Reset prepares q for reuse, keeping its slices.
func (q *Request) Reset(p Proxy, s *Services) {
	q.Admission.Reset()
	clear(q.Reservations.All)
	*q = Request{
		Proxy: p, Admission: q.Admission, Reservations: Reservations{All: q.Reservations.All[:0], request: &q.Admission, services: s},
	}
}

// Verdict returns q's limits and their decisions.
func (q *Request) Verdict() *verdict.Verdict { return &q.Admission.Verdict }

// Caller returns q's caller, or nil if unknown.
func (q *Request) Caller() *policy.Caller { return q.Admission.Attributes.Caller }

// ByteCost returns the cost so far under a byte limit, and otherwise 0.
func (q *Request) ByteCost(l *verdict.Limit) int64 {
	if l.Unit != verdict.Bytes {
		return 0
	}
	return min(q.Proxy.Transferred(), q.MaxCost(l.Unit))
}

// MaxCost caps q's cost in unit u. Unless a limit is larger, it is bucket.MaxCost, which empties
// any of q's buckets. Money is exempt, because bucket.MaxCost is only one dollar.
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

// IsQuota reports whether l grants all its tokens in one step, once or per window.
func IsQuota(l bucket.Limit) bool {
	return l.Tokens == 0 && l.Window != bucket.Concurrency && l.Window != bucket.DenyAll && l.Window != bucket.Sliding
}

// NoRoom is the rejection for full body buffers.
func NoRoom() *problem.Problem {
	f := problem.New("no-room", http.StatusServiceUnavailable, "Too many large requests",
		"The gateway has no buffer space for another request body of this size (see --max-body-memory and --max-body-files)")
	f.RetryIn(time.Second)
	return f
}

// BodyTooLarge is the rejection for a body over limit bytes.
func BodyTooLarge(limit int64) *problem.Problem {
	return problem.New("too-large", http.StatusRequestEntityTooLarge, "Content too large", fmt.Sprintf("the body exceeds %d bytes", limit))
}
