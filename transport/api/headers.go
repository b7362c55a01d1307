package api

import (
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/describe"
)

// Applied is a limit that applies to a request, together with its decision.
type Applied struct {
	// Name is the limit's name for callers, such as the rule or the key that it comes from. It may be any text: bytes
	// that a header cannot carry are percent-encoded. An empty name is written as "default".
	Name string

	// Limit is the limit.
	Limit bucket.Limit

	// Decision is the decision on it.
	Decision bucket.Decision

	// Unit is what the limit counts, in the form of the qu parameter of RateLimit-Policy, such as "content-bytes".
	// Empty for requests.
	Unit string
}

func toInternal(met []Applied) []describe.Applied {
	all := make([]describe.Applied, len(met))
	for i := range met {
		all[i] = describe.Applied(met[i])
	}
	return all
}

// WriteHeaders sets the headers that describe the limits in met, which apply to one request:
//
//	RateLimit-Policy: "user";q=100;w=1, "month";q=10000;w=2678400
//	RateLimit: "user";r=0;t=1, "month";r=812;t=40000
//	X-RateLimit-Limit: 200          burst of the limit that denied, or of the one with the fewest tokens left
//	X-RateLimit-Remaining: 0        whole tokens left of it
//	X-RateLimit-Reset: 2            seconds until it is full again; absent if it never is
//	X-RateLimit-Type: user          name of the limit that denied; absent if none did
//	Retry-After: 1                  seconds, at least 1; absent if none denied, a day if waiting does not help
//
// The first two follow draft-ietf-httpapi-ratelimit-headers-11. A policy allows q tokens every w seconds, rounded so
// that a client that obeys it never asks too much. The parameter qu names the unit of a limit that does not count requests.
// In RateLimit, r is the number of tokens left, and t is the number of seconds until the bucket is full again. For a limit
// that denied, t is the time until a retry. A limit that is never refilled has no w and no t. At most ten limits are listed:
// the first ones and the one that denied.
//
// A degraded decision does not describe its bucket. So it has no item in RateLimit, and no X-RateLimit-Remaining or -Reset.
// If one limit denied, another one may not have been asked. Its decision is allowed, and has no Node and no level. No header lists it.
//
// WriteHeaders sets nothing if met is empty. It does not keep met.
func WriteHeaders(h http.Header, met []Applied) { describe.WriteHeaders(h, toInternal(met)) }

// A Denial describes to a caller why a request was denied.
type Denial struct {
	// Main is the index of the first limit that denied. A denial by a bucket comes before one that is degraded.
	Main int

	// Lost reports whether the limit's holder did not answer, and nothing else decided in its place. That is so if the
	// decision is Undecided, or if the limit's rule is to deny in that case. The caller may be within its limit.
	Lost bool

	// Detail gives the reason, for people. It may end with the wait, as in "Retry in 3s", so do not group denials by it.
	Detail string

	// After is the time until the request may be allowed: the longest wait of the limits that denied. It is bucket.Never if
	// waiting does not help, and between 1s and 1m if Lost is set.
	After time.Duration
}

// Deny explains the denial of a request. The slice met lists the limits of the request, at least one of which denied it. The
// function rule returns the on_lost rule and the request's cost for met[i]. If a limit's denial is degraded, Deny changes its
// name in met to degraded-NAME.
func Deny(met []Applied, rule func(i int) (onLost bucket.OnLost, cost int64)) Denial {
	all := toInternal(met)
	d := describe.Deny(all, rule)
	for i := range all {
		met[i].Name = all[i].Name
	}
	return Denial(d)
}

// Milliseconds returns d in milliseconds, rounded up, or -1 for bucket.Never.
func Milliseconds(d time.Duration) int64 { return describe.Milliseconds(d) }
