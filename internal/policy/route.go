package policy

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/money"
)

// A Kind is the protocol of a route's requests.
type Kind uint8

// The kinds.
const (
	HTTP      Kind = iota // any HTTP requests
	OpenAI                // OpenAI's API: chat completions, responses, embeddings
	Anthropic             // Anthropic's API: messages
	MCP                   // the Model Context Protocol over streamable HTTP
)

// String returns the name of k in policy files.
func (k Kind) String() string {
	switch k {
	case HTTP:
		return "http"
	case OpenAI:
		return "openai"
	case Anthropic:
		return "anthropic"
	case MCP:
		return "mcp"
	}
	return "unknown"
}

func (k Kind) isLLM() bool { return k == OpenAI || k == Anthropic }

// A Route selects requests, and has their limits and upstreams.
type Route struct {
	Name string
	Kind Kind

	Hosts   []string // lowercase; "*.example.com" matches subdomains; empty for all
	Path    string   // also matches subpaths; "/" for all
	Methods []string // uppercase; empty for all; GET includes HEAD

	// By default, a route's guards also apply to requests that its application may treat alike: Path
	// in any case, with path parameters or a format suffix, and method overrides. See Policy.Routing.
	//
	// Loose (loose: true) extends that to the requests of other applications, and to other methods
	// with a body, and makes the route serve other spellings. Strict (loose: false) turns it off.
	Loose, Strict bool

	// DenyAnonymous rejects anonymous callers. Parse sets it from the route's setting, or else the policy's.
	DenyAnonymous bool

	// UsesIdentity is set if a limit, the scheduler or a header depends on the caller. Parse sets it.
	UsesIdentity bool

	ExactPath string // Path as written, with any trailing slash

	// PathParams has an element per segment of Path: NAME for the parameter {NAME}, which matches
	// any one segment, and "" for a literal. It is nil if Path has no parameters.
	PathParams []string

	// Headers override the client's in upstream requests. Names are canonical. Values are sent
	// verbatim and included in Policy.Hash.
	Headers map[string]string

	// IdentityHeaders maps canonical header names to what they tell the upstream about the caller, such as "identity.id".
	IdentityHeaders map[string]string

	// Rejection has custom bodies for denied requests.
	Rejection Rejection

	// UpstreamKey is the upstream API key's source, or nil.
	UpstreamKey *UpstreamKey

	// CORS lists allowed origins, even if upstreams do not allow them. "*" means all.
	CORS []string

	// ForwardPreflights lets upstreams respond to the CORS preflights of origins outside CORS.
	// Otherwise the gateway rejects them. Default: true.
	ForwardPreflights bool

	Upstreams []*url.URL // http, https or h2c; empty unless proxying; see UpstreamAt
	Health    HealthCheck

	// AllAddresses makes each IP address of an upstream's host a server of its own, as for a headless Service.
	AllAddresses bool

	// UpstreamHost is the upstream Host header: a name, KeepHost, or "" for the upstream URL's.
	UpstreamHost string

	// UpstreamPath replaces Path in requests to upstreams. "/" removes Path, and "" keeps it.
	UpstreamPath string

	UpstreamIdle time.Duration // idle connection timeout; default 4s
	UpstreamTLS  UpstreamTLS

	// Retries is the maximum number of safe retries: on another upstream after status 408, 429 or most 5xx,
	// on another host after a timeout, and on any after no response. On HTTP routes, only idempotent
	// requests are retried after a 5xx. Default: 1.
	Retries int

	// Limits are in file order, followed by Scheduler's remaining limits, except those of other
	// routes' upstreams. It is nil if the route sets neither field.
	Limits []*Limit

	// Scheduler queues the route's requests. It may be nil.
	Scheduler *Scheduler

	Timeout     time.Duration // until the response starts; default 1m, or 10m if Kind is not HTTP
	ReadTimeout time.Duration // longest request body pause; default 1m
	IdleTimeout time.Duration // longest response body pause; default 5m

	MaxHeader int64 // request header bytes; default 32KiB
	MaxBody   int64 // request body bytes; default 10MiB, or 32MiB on LLM routes

	// MaxBodyPerMessage is set if max_body is not. MaxBody then bounds each message of a gRPC stream.
	MaxBodyPerMessage bool

	Queue Queue
	LLM   LLM         // for the kinds OpenAI and Anthropic
	MCP   MCPSettings // for the kind MCP

	index      int    // in Policy.Routes
	anonymous  string // "allow", "deny", or "" if the route leaves it to the policy
	paramShape string // see shape; "" without PathParams
	foldedPath string // the foldCase of Path, without a trailing slash

	gatewayFields   []string // those that the policy sets
	destinations    []destination
	dependsOnMethod bool     // the method selects the route, its limits or their effect
	keyFields       []string // the body fields in the keys of its limits

	mappings map[*url.URL]*Upstream // the Upstreams written as mappings, without derived fields
}

// KeepHost is the UpstreamHost that preserves the client's Host header.
const KeepHost = "keep"

// UpstreamTLS configures https upstreams with PEM files. The certificate and key reload on change;
// the CAs reload with the policy.
type UpstreamTLS struct {
	CA        string // CA bundle path; "" for the system's
	Cert, Key string // paths of the client certificate and its key; "" for none
	Name      string // expected server name; "" for the URL's host
}

// A HealthCheck configures upstream health checks.
type HealthCheck struct {
	Path     string        // path to GET, expecting 2xx; "" disables checks
	Interval time.Duration // default 5s
	Timeout  time.Duration // default 2s
	Host     string        // the Host header; "" for the name in UpstreamHost, or else the upstream URL's
}

// A Queue bounds the requests waiting for a scheduler or a queuing limit.
type Queue struct {
	Wait     time.Duration // the longest wait; default 30s
	Requests int           // per node; default 1000
}

// MCPSettings configure an MCP route.
type MCPSettings struct {
	// Unmetered is "allow" to forward upgraded connections, such as WebSockets, whose messages
	// would evade a limit. Default: "deny".
	Unmetered string
}

// LLM configures a route's token metering.
type LLM struct {
	// DefaultMaxTokens is the output reservation for requests without a maximum, except as
	// AdaptsToQuotas describes. Default: 1024.
	DefaultMaxTokens int64

	setsDefaultMaxTokens bool

	// ReserveAtMost caps the reserved output tokens. Any excess is charged afterward. Default: 0, no cap.
	ReserveAtMost int64

	// Reserve is the reservation mode: "estimate" (the default), "strict" or "slices"
	// (incremental). Routes with a USD limit must set it.
	Reserve string

	// OnDisconnect handles abandoned streams: "drain" reads to the usage report, "abort" cancels
	// and estimates, and "auto" (the default) depends on Reserve. "abort" also cancels unstreamed calls.
	OnDisconnect string

	// Slice is the number of output tokens per incremental reservation, if Reserve is "slices".
	// Default: 1024.
	Slice int64

	// CharsPerToken is the ratio for prompt estimates. Default: 4.
	CharsPerToken int64

	// Rejections is the status of a limit's rejection that lasts over a minute: 429 or 403 for
	// "standard" (the default), and 400 for "final".
	Rejections string

	// Tokenizer selects how estimates count prompts: "chars" (the default), "o200k" or "cl100k".
	Tokenizer string

	// UnknownPaths handles paths of unknown cost: "count" (the default) reserves by body size and
	// charges reported usage, "deny" rejects, and "allow" charges nothing.
	UnknownPaths string

	// Calls selects the requests that the route forwards: "all", or "inference" for only model
	// calls, model lists and token counting. Default: "inference" if the route has a credential.
	Calls string

	// AllowPaths are also forwarded if Calls is "inference". Each is a clean path, optionally after a
	// method and a space. See AllowsPath.
	AllowPaths []string

	// Unmetered is "deny" (the default) or "allow" for requests that cannot be metered: tunnels,
	// such as WebSockets, under limits that count tokens or USD or that use the model, and realtime
	// sessions and fine-tuning under USD limits.
	Unmetered string

	// IncludeUsage adds stream_options to metered OpenAI streams so that upstreams report usage.
	// Unreported usage is estimated. Default: true.
	IncludeUsage bool

	// Weights are keyed by model. Weigh tries the exact name, the longest prefix ending in *, then "default".
	Weights map[string]Weights

	moreWeights map[string]money.Weights // see weightTable.more
}

// AllowsPath reports whether AllowPaths covers the client's method and path, or a parent of the
// path. The caller must reject paths with dot segments.
func (l *LLM) AllowsPath(method, path string) bool {
	return slices.ContainsFunc(l.AllowPaths, func(allowed string) bool {
		rest, ok := strings.CutPrefix(path, strings.TrimSuffix(strings.TrimPrefix(allowed, method+" "), "/"))
		return ok && (rest == "" || rest[0] == '/')
	})
}

// Weights are the costs of a model's tokens, in thousandths of a limit token.
type Weights struct {
	Input, Output int64 // default 1000
	Cached        int64 // cached input tokens; default: Input
}

// PlainWeight is the weight of a token that costs one token of the limit.
const PlainWeight = 1000
