package policy

import (
	"net/url"
	"time"

	"github.com/noriahq/noria/bucket/usage"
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

// hasTokens reports whether requests of kind k use tokens of language models.
func (k Kind) hasTokens() bool { return k == OpenAI || k == Anthropic }

// A Route selects requests, and has their limits and upstreams.
type Route struct {
	Name string
	Kind Kind

	Hosts   []string // in lower case; "*.example.com" matches all hosts below example.com; empty for all
	Path    string   // matches the path itself and all paths below it; "/" for all
	Methods []string // in capitals; empty for all

	// Loose makes the route also match the requests that applications may take for its own: Path in any case, with path parameters or
	// with a format suffix, and other methods if the request has a body or a key's body field in its query. See Match and MayClear.
	Loose bool

	ExactPath string // Path as the policy has it, which may end with a slash

	// Headers are set in requests to upstreams, and replace those of the client. They have canonical names.
	// Their values are sent as they are written, and are part of Policy.Hash.
	Headers map[string]string

	// UpstreamKey is the source of the key that upstreams get, or nil.
	UpstreamKey *UpstreamKey

	// CORS are the origins whose scripts may call the route in browsers, even if the upstreams do not allow them. "*"
	// means all.
	CORS []string

	Upstreams []*url.URL // http, https, or h2c for HTTP/2 without TLS; empty if the policy is not for a proxy
	Health    HealthCheck

	// UpstreamHost is the Host of requests to upstreams: a name, KeepHost for the client's, or "" for the host in the
	// upstream's URL.
	UpstreamHost string

	// UpstreamPath replaces Path in requests to upstreams. "/" removes Path, and "" keeps it.
	UpstreamPath string

	UpstreamIdle time.Duration // time for which an idle connection to an upstream is kept; default 4s
	UpstreamTLS  UpstreamTLS

	// Retries is the maximum number of times that a request is sent again. It is sent again only if that does no harm:
	// to another upstream after a status of 429, 500, 502, 503 or 529, and to any upstream if there was no answer.
	// Default: 1.
	Retries int

	// Limits are the limits of the route's requests, in the order of the file, followed by the remaining limits of
	// Scheduler. It is nil if the route lacks both fields.
	Limits []*Limit

	// Scheduler queues the route's requests. It is nil if the route has none.
	Scheduler *Scheduler

	Timeout     time.Duration // until the answer begins; default 1m, or 10m if Kind is not HTTP
	ReadTimeout time.Duration // the longest pause in the request's body; default 1m
	IdleTimeout time.Duration // the longest pause in the answer's body; default 5m

	MaxHeader int64 // maximum size of a request's header in bytes; default 32KiB
	MaxBody   int64 // maximum size of a request's body in bytes; default 10MiB

	Queue Queue
	LLM   LLM // for the kinds OpenAI and Anthropic
}

// KeepHost is the value of Route.UpstreamHost that keeps the Host that the client has sent.
const KeepHost = "keep"

// UpstreamTLS has settings for connections to https upstreams, which replace those of the system. The files are in PEM
// format. The certificate and its key are reloaded when they change. The CAs are reloaded with the policy.
type UpstreamTLS struct {
	CA        string // path of the CAs that may sign upstreams' certificates; "" for those of the system
	Cert, Key string // paths of the client certificate and its key; "" for none
	Name      string // name in the upstreams' certificates; "" for the host in the URL
}

// A HealthCheck configures the requests that check the health of upstreams.
type HealthCheck struct {
	Path     string        // path for a GET request; the upstream is healthy if the status is 200 to 299; "" for no checks
	Interval time.Duration // default 5s
	Timeout  time.Duration // default 2s
}

// A Queue limits the requests that wait in a scheduler, or because one of their limits has a queue.
type Queue struct {
	Wait     time.Duration // the longest wait; default 30s
	Requests int           // maximum number of waiting requests on one node; default 1000
}

// LLM configures how the tokens of a route are counted.
type LLM struct {
	// DefaultMaxTokens is the number of output tokens that is reserved for a request without a maximum. Default: 1024.
	DefaultMaxTokens int64

	// ReserveAtMost limits the number of output tokens that is reserved, whatever maximum the request sets. If the
	// answer has more tokens, they are charged afterwards. Default: 0, which means no limit.
	ReserveAtMost int64

	// Reserve is the rule for a call's reservation: "estimate" (the default), "strict" or "slices". A route with a limit of
	// USD must set it explicitly.
	Reserve string

	// OnDisconnect is the rule for a stream that its client abandons: "drain" reads on to the usage report, and "abort" cancels
	// the stream and estimates its usage. With "auto" (the default), the rule depends on Reserve.
	OnDisconnect string

	// Slice is the number of output tokens that one slice reserves, if Reserve is "slices". Default: 1024.
	Slice int64

	// CharsPerToken is the number of characters in a prompt that count as one token in estimates. Default: 4.
	CharsPerToken int64

	// Rejections is the status of a limit's rejection that lasts over a minute: 429 or 403 for "standard" (the default), and 400
	// for "final".
	Rejections string

	// Tokenizer selects how estimates count prompts: "chars" (the default), "o200k" or "cl100k".
	Tokenizer string

	// UnknownPaths is the rule for calls at paths whose cost is unknown: "count" (the default) reserves by the size of the body
	// and charges the usage in the answer, "deny" refuses the call, and "allow" charges nothing.
	UnknownPaths string

	// Calls selects the requests that the route forwards: "all", or "inference" for only model calls, model lists and token
	// counting. The default, "", acts like "all", but Policy.Advisories warns if callers share an upstream key.
	Calls string

	// Unmetered is the rule for requests whose cost the gateway cannot meter: "deny" (the default) or "allow". It covers
	// WebSockets under a limit of tokens or USD, and realtime sessions and fine-tuning under a limit of USD.
	Unmetered string

	// IncludeUsage makes the gateway add stream_options to OpenAI's streams, so that upstreams report usage, if a limit
	// of the route counts tokens. Default: true. Without it a stream is charged by an estimate, unless its upstream
	// reports usage by default.
	IncludeUsage bool

	// Weights are the weights of models by name. "default" stands for all other models. If a model's own name is
	// missing, the longest matching name with * at its end counts. Weigh implements this.
	Weights map[string]Weights

	moreWeights map[string]usage.Weights // see weightTable.more
}

// Weights are the costs of a model's tokens in thousandths: with 1000 a token costs one token of the limit.
type Weights struct {
	Input, Output int64 // default 1000
	Cached        int64 // for input tokens from the upstream's cache; default: the same as Input
}

// PlainWeight is the weight of a token that costs one token of the limit.
const PlainWeight = 1000
