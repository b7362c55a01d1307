package policy

import (
	"fmt"
	"net/netip"
)

// A Policy is a validated set of limits and routes from Parse. It is immutable and safe for concurrent use.
type Policy struct {
	// Identities are the sources of a caller's identity.
	Identities Identities

	// TrustedProxies may set the client address and, with Identities.Header, the identity. Default: none.
	TrustedProxies []netip.Prefix

	// StatesProxies is set if the policy has trusted_proxies, even an empty list. Hash ignores it.
	StatesProxies bool

	// ClientHeader is the canonical header in which TrustedProxies send the client address:
	// X-Forwarded-For (the default), Forwarded, or a single-address header such as
	// Cf-Connecting-Ip.
	ClientHeader string

	// IPv6Bits is the length of the IPv6 prefix that counts as one client. Default: 64, because a client usually has a
	// whole /64.
	IPv6Bits int

	// Prices is the price file for USD limits, or nil.
	Prices *Prices

	// Webhook receives threshold notifications. It may be nil.
	Webhook *Webhook

	// Limits are in file order.
	Limits []*Limit

	// Schedulers are in file order.
	Schedulers []*Scheduler

	// Routes are in file order, not matching order.
	Routes []*Route

	// HasPathParams is set if any route has PathParams.
	HasPathParams bool

	// IdentityHeaders are the sorted names in any route's IdentityHeaders. Clients can supply none of them.
	IdentityHeaders []string

	// Hash is equal for equivalent policies on every machine. It ignores comments, explicit
	// defaults, and the order of fields and name lists.
	Hash uint64

	table  routeTable
	models modelNames

	renamed map[string]string // current names of renamed limits, by stored name
}

// A Caller is the sender of a request.
type Caller struct {
	ID         string            // "" if Anonymous is set
	Tier       string            // defaults to Identities.AnonymousTier if Anonymous is set
	Org        string            // "" for none
	Attributes map[string]string // custom attributes of an API key, for keys and conditions
	Anonymous  bool

	// Namesake marks a token or proxy identity whose ID collides with an API key's. The two get
	// separate identity.id buckets; conditions see only the ID.
	Namesake bool
}

// Attributes describe a request to Route.Meet, which does not retain them.
type Attributes struct {
	// ClientIP is the client address, masked to Policy.IPv6Bits.
	ClientIP netip.Addr

	// FullIP is the unmasked address, for ip and containsIP in conditions. Default: ClientIP.
	FullIP netip.Addr

	// Caller may be nil for an anonymous request.
	Caller *Caller

	// Header has canonical names, like http.Header.
	Header map[string][]string

	// Host, Method and Path are the request's. Model is from Policy.ModelName, or "".
	Host, Method, Path, Model string

	// AnyModel is set if the request may use any model. A condition whose result depends on the
	// model then cannot be evaluated.
	AnyModel bool

	// Query is the raw query, without the question mark.
	Query string

	// IsExactPath is the second result of Route.Respell, and IsOverridden is from Routing.
	// Route.MayClear needs them.
	IsExactPath, IsOverridden bool

	// Others are Routing.Others. The limits of their routes apply too.
	Others []Reading

	// Body is the result of Route.ReadBody. nil has no fields.
	Body *Body

	// Message is the MCP message, or nil on other routes or if unread. Call Meet once per message.
	Message *Message
}

// An Error is a policy error with its position.
type Error struct {
	File         string
	Line, Column int    // 1-based; 0 if not in the file
	Variable     string // the offending environment variable, or ""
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
