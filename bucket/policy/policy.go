package policy

import (
	"fmt"
	"net/netip"
)

// A Policy is a valid file of limits and routes, including the values from the environment. Parse creates it. It is not
// changed afterwards, so it is safe for concurrent use.
type Policy struct {
	// Identities are the sources of a caller's identity.
	Identities Identities

	// TrustedProxies are the networks of the proxies that may set the client's address and, with Identities.Header, the
	// caller's identity. Default: none.
	TrustedProxies []netip.Prefix

	// ClientHeader is the canonical name of the header in which TrustedProxies send the client's address. It is
	// X-Forwarded-For by default, Forwarded, or a header with a single address such as Cf-Connecting-Ip.
	ClientHeader string

	// IPv6Bits is the length of the IPv6 prefix that counts as one client. Default: 64, because a client usually has a
	// whole /64.
	IPv6Bits int

	// Prices names the prices of models, for limits of the unit USD. It is nil if the policy has none.
	Prices *Prices

	// Webhook is the receiver of the thresholds of limits. It is nil if the policy has none.
	Webhook *Webhook

	// Limits are all limits in the order of the file.
	Limits []*Limit

	// Schedulers are all schedulers in the order of the file.
	Schedulers []*Scheduler

	// Routes are all routes in the order of the file. Route tries them in another order.
	Routes []*Route

	// Hash is equal for policies with the same meaning, on every machine. It does not depend on comments, on the order
	// of fields and of lists of names, or on defaults that are written out.
	Hash uint64

	table  table // of Routes
	models modelNames

	renamed map[string]string // current names of renamed limits, by stored name
}

// A Caller is the sender of a request. The zero value with Anonymous set is a caller without identity.
type Caller struct {
	ID         string            // "" if Anonymous is set
	Tier       string            // if it is "" and Anonymous is set, Identities.AnonymousTier applies
	Org        string            // "" for none
	Attributes map[string]string // custom attributes of an API key, for keys and conditions
	Anonymous  bool

	// Namesake is set if the identity comes from a token or a trusted proxy and an API key has the same ID. Limits by
	// identity.id have separate buckets for these two callers. Conditions see only the ID.
	Namesake bool
}

// Attributes are the attributes of a request that limits use. Meet does not keep them.
type Attributes struct {
	// ClientIP is the client's address, cut to a prefix of Policy.IPv6Bits.
	ClientIP netip.Addr

	// FullIP is the client's whole address, for the functions ip and containsIP in conditions. Default: ClientIP.
	FullIP netip.Addr

	// Caller is the sender of the request. nil means a caller without identity.
	Caller *Caller

	// Header has the request's headers by canonical names, like an http.Header.
	Header map[string][]string

	// Host, Method and Path are those of the request. Model is the model that it asks for, as Policy.ModelName returns it, or "".
	Host, Method, Path, Model string

	// AnyModel is set if the request may use any model. A condition whose result depends on the model then cannot be evaluated.
	AnyModel bool

	// Query is the query of the request's URL, without the question mark and not decoded.
	Query string

	// IsExactPath is the second result of Route.Respell. Route.MayClear needs it.
	IsExactPath bool

	// Body is the result of Route.ReadBody. nil has no fields.
	Body *Body

	// Message is the message in a request on a route of kind MCP. It is nil on other routes, and if the message was not
	// read. If a request has several messages, Meet is called for each.
	Message *Message
}

// An Error is an error at its place in a policy.
type Error struct {
	File         string
	Line, Column int    // from 1; 0 if the error has no place in the file
	Variable     string // the environment variable with the error, or "" for the file
	Err          error
}

// Error implements error.
func (e *Error) Error() string {
	switch {
	case e.Variable != "":
		return fmt.Sprintf("%s: %v", e.Variable, e.Err)
	case e.Line > 0:
		return fmt.Sprintf("%s:%d:%d: %v", e.File, e.Line, e.Column, e.Err)
	}
	return fmt.Sprintf("%s: %v", e.File, e.Err)
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }
