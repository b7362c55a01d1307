package noria

import (
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/transport/middleware"
)

// Errors that callers branch on.
var (
	ErrConfig          = cluster.ErrConfig    // the argument of Start or NewMiddleware is not valid
	ErrNoSeed          = cluster.ErrNoSeed    // Start reached no address in Config.Join; the node keeps trying, unless ErrStopped
	ErrUnauthenticated = middleware.ErrCaller // for a KeyFunc to wrap: the request has no valid credentials
)

// A KeyFunc returns the key of a request, such as its user's ID: func(r *http.Request) (string, error).
type KeyFunc = middleware.KeyFunc

// ByIP returns a KeyFunc whose key is the client's IPv4 address or IPv6 /64, and which never fails.
// Behind proxies, pass their addresses or networks, such as "10.0.0.0/8", to read X-Forwarded-For.
// It panics if one is not valid or includes every client, as 0.0.0.0/0 does. For other headers, see
// middleware.IPConfig.
func ByIP(trustedProxies ...string) KeyFunc { return middleware.ByIP(trustedProxies...) }

// ByHashedHeader returns a KeyFunc whose key is the hash of a header's value, or the key of
// fallback if the header is missing. Clients can invent values, so authenticate the header first,
// or also limit by address. It panics if an argument is not valid.
func ByHashedHeader(name string, fallback KeyFunc) KeyFunc {
	return middleware.ByHashedHeader(name, fallback)
}

// HashValue returns the key that ByHashedHeader gives a header's value, for Middleware.Usage, Reset and Block.
func HashValue(value string) string { return middleware.HashValue(value) }

// Key joins parts, such as an account and an address, into one key. Different parts never give the same key.
func Key(parts ...string) string { return limiter.Key(parts...) }

// A Decision is the result of a check. Most callers need only these fields; "go doc bucket.Decision" shows all.
//
//	Allowed    bool          // the request may proceed
//	Remaining  int64         // the tokens that are left
//	RetryAfter time.Duration // if it is not allowed, the time until it may be
//	Banned     bool          // the key is banned or blocked
//	Degraded   bool          // the key's holder was unreachable, so the caller may be within its limit
type Decision = bucket.Decision

// A Limit is a parsed limit. Its String method returns text such as "100/m".
type Limit = bucket.Limit

// An Outcome is the result of an attempt in Limiter.TryOutcome.
type Outcome = bucket.Outcome

// The outcomes.
const (
	NoOutcome = bucket.NoOutcome // the attempt could not be checked, and neither counts nor clears
	Counted   = bucket.Counted   // a failure, which counts toward the limit
	Cleared   = bucket.Cleared   // a success, which forgets the key's failures
)

// WriteRejection responds to r if d does not allow it, and reports whether it did. The status is
// 429 with Retry-After if the caller has exceeded its limit. It is 503 if d is Degraded, or the
// zero Decision that comes with an error, because that is not the caller's fault.
func WriteRejection(w http.ResponseWriter, r *http.Request, d Decision) bool {
	if d.Allowed {
		return false
	}
	p := problem.Undecided("The request could not be checked against its rate limit. Retry shortly")
	if !d.Degraded && d.RetryAfter > 0 {
		p = problem.New("denied", http.StatusTooManyRequests, "Too many requests", "Rate limit exceeded").RetryIn(d.RetryAfter)
		p.Banned, p.RetryAfterMS = d.Banned, new(problem.Milliseconds(d.RetryAfter))
	}
	if !problem.WriteRPC(w, r, p) {
		p.WriteUnsized(w, r)
	}
	return true
}
