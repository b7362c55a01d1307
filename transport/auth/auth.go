// Package auth answers the sub-requests by which nginx, Caddy, Traefik and HAProxy ask whether a request may go ahead.
//
// This package is for building servers. Applications use transport/noria.
//
// They send GET /v1/auth/ROUTE to the port of --api. The policy's route of that name lists the limits:
//
//	$ cat noria.yaml
//	trusted_proxies: [127.0.0.0/8]
//	limits:
//	  ip: {key: client.ip, limit: 2/m}
//	routes:
//	  web: {limits: [ip]}
//	$ noria serve --config noria.yaml &
//	$ curl -i -H 'X-Forwarded-For: 192.0.2.1' -H 'X-Forwarded-Uri: /index.html' http://127.0.0.1:8083/v1/auth/web
//	HTTP/1.1 200 OK
//	Ratelimit: "ip";r=1;t=30
//	Ratelimit-Policy: "ip";q=2;w=60
//	X-Ratelimit-Limit: 2
//	X-Ratelimit-Remaining: 1
//	X-Ratelimit-Reset: 30
//
// and the third request within a minute gets
//
//	HTTP/1.1 429 Too Many Requests
//	Content-Type: application/problem+json
//	Ratelimit: "ip";r=0;t=29
//	Ratelimit-Policy: "ip";q=2;w=60
//	Retry-After: 29
//	X-Ratelimit-Limit: 2
//	X-Ratelimit-Remaining: 0
//	X-Ratelimit-Reset: 59
//	X-Ratelimit-Type: ip
//
// The status is 200 or 429, with the headers of api.WriteHeaders. It is 401 if credentials are invalid, 404 if the
// policy has no such route, and 503 if the request is undecided or a limit with on_lost: deny has lost its holder. With
// ?deny=403 a denial has the status 403; nginx needs that, because it turns most other statuses into 500. Any
// method is accepted, and the body is ignored.
//
// The caller's identity and address are found in the same way as at a gateway, by identities, trusted_proxies,
// client_header and ipv6_bits. The proxy describes the original request in X-Forwarded-Method, -Uri, -Host and -For,
// or in X-Original-Method and -URI. X-Real-IP is used if there is no X-Forwarded-For. These headers count only if the
// proxy's address is in trusted_proxies. Otherwise the proxy itself counts as the client, for all requests. A proxy
// that sets one of two alternative headers has to remove the other. If both are there and differ, one of them came
// from the client, and the answer is 400. If a limit reads a part whose header is missing, the handler logs that once.
//
// Limits on llm_tokens, bytes and concurrency need the original request and its answer, and the handler sees neither. A route
// without upstreams serves only sub-requests, so a policy is invalid if it gives such a route one of these limits. If a
// gateway's route has one of these limits, sub-requests for that route get 404.
//
// docs/tasks/other-gateways.md leads to configurations that work.
package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/unjudged"
)

// Path is the prefix of the paths of all sub-requests. The route's name follows it.
const Path = "/v1/auth/"

// ErrConfig is wrapped by errors about a Config or a policy.
var ErrConfig = errors.New("invalid sub-request configuration")

// A Limiter decides on requests. *cluster.Node is one. Its methods are called concurrently.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all of rs or of none.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)
}

// Config configures a Handler. Limiter is required.
type Config struct {
	// Policy has the routes. Default: nil, no routes.
	Policy *policy.Policy

	// Rules, if not nil, have the policy in place of Policy, and FileLogger is not used. Other adapters may share them.
	Rules *admit.Rules

	// Limiter decides.
	Limiter Limiter

	// MaxHold is the longest time that an answer is delayed until the request's turn, if one of its limits has a
	// queue. A route may set a shorter time. Default: 30s. With a higher value, more requests stay open.
	MaxHold time.Duration

	// Logger receives warnings about untrusted proxies and missing headers, and errors that are the node's fault.
	// Default: none are logged.
	Logger *slog.Logger

	// FileLogger logs reloads of credential files, and warnings about their content. Default: Logger.
	FileLogger *slog.Logger
}

// withDefaults returns c with defaults in place of its zeros.
func (c Config) withDefaults() Config {
	if c.MaxHold <= 0 {
		c.MaxHold = 30 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Handler is an http.Handler that answers sub-requests. Its methods are safe for concurrent use.
type Handler struct {
	config Config
	rules  atomic.Pointer[rules]
}

// New returns a Handler. It opens only the files that the policy names. The caller has to call Run too. Errors wrap
// ErrConfig.
func New(c Config) (_ *Handler, err error) {
	if c.Limiter == nil {
		return nil, fmt.Errorf("%w: Limiter is nil, expected a limiter such as *cluster.Node", ErrConfig)
	}
	if c.Rules == nil {
		if c.Rules, err = admit.New(admit.Config{Policy: c.Policy, Logger: c.Logger, FileLogger: c.FileLogger}.At(c.Limiter)); err != nil {
			return nil, configError(err)
		}
	}
	h := &Handler{config: c.withDefaults()}
	if err := c.Rules.Attach(h.prepareRules); err != nil {
		return nil, err
	}
	return h, nil
}

// configError returns err as an error that wraps ErrConfig.
func configError(err error) error {
	if err == nil || errors.Is(err, ErrConfig) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrConfig, err)
}

// Prepare checks p, which may be nil for an empty policy, and returns a function that puts it into use for all later
// requests. If p is invalid, the function is nil and the error wraps ErrConfig.
func (h *Handler) Prepare(p *policy.Policy) (use func(), err error) {
	use, err = h.config.Rules.Prepare(p)
	return use, configError(err)
}

// Run reloads credential files when they change, until ctx ends. It returns nil.
func (h *Handler) Run(ctx context.Context) error { return h.config.Rules.Run(ctx) }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if refusal := h.decide(w.Header(), r); refusal != nil {
		refusal.Write(w, r) // some proxies forward it to the client
		return
	}
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusOK)
}

// decide returns the reason why r may not proceed, or nil if it may. It sets the headers about r's limits in answer.
func (h *Handler) decide(answer http.Header, r *http.Request) *problem.Problem {
	rules := h.rules.Load()
	name, _ := strings.CutPrefix(r.URL.Path, Path)
	site := rules.sites[name]
	if site == nil {
		return h.countMistake(transport.ErrNotFound, problem.NoRoute(cmp.Or(rules.unfit[name], "The policy has no route with that name; expected "+Path+"ROUTE")))
	}
	denied, err := deniedStatus(r)
	if err != nil {
		return h.countMistake(transport.ErrRequest, problem.BadRequest(err.Error()))
	}
	trusted := rules.Callers.Trusts(r)
	if !trusted {
		rules.warnUntrusted(r, h.config.Logger)
	}
	site.warnMissing(r, trusted, h.config.Logger)
	asked, err := rules.readOriginal(r)
	if err != nil {
		return h.countMistake(transport.ErrRequest, problem.BadRequest(err.Error()))
	}

	var q admit.Request
	_ = q.Identify(rules.Version, site.route, asked.attributes(r), asked.request(r)) // the verdict has both errors
	_ = q.Resolve(r.Context())
	refusal, err := q.Verdict.Decide(r.Context(), h.config.Limiter, h.config.MaxHold)
	if err != nil {
		if refusal = problem.NoRoomForBan(err, q.Verdict.HasBan()); refusal != nil {
			refusal.Status = denied // proxies may fail open on 503
			return refusal
		}
		if refusal = problem.Unchecked(err); refusal.Status == http.StatusInternalServerError {
			h.config.Logger.Error("cannot decide sub-request", "err", err)
		}
		return refusal
	}
	q.Verdict.WriteHeaders(answer)
	if refusal != nil && refusal.Status == http.StatusTooManyRequests {
		refusal.Status = denied
	}
	return refusal
}

// deniedStatus returns the status that r asks for in place of 429.
func deniedStatus(r *http.Request) (int, error) {
	deny := r.URL.Query().Get("deny")
	switch _, err := strconv.Atoi(deny); {
	case deny == "", deny == "429":
		return http.StatusTooManyRequests, nil
	case deny == "403":
		return http.StatusForbidden, nil
	case err != nil, len(deny) > 3:
		deny = "not a number"
	}
	return 0, fmt.Errorf("the deny parameter is %s; expected 429 or 403", deny)
}

// countMistake counts a sub-request of a proxy that is set up wrongly, and returns its refusal. No limit has judged the request,
// and some proxies admit it then.
func (h *Handler) countMistake(mistake error, refusal *problem.Problem) *problem.Problem {
	unjudged.CounterOf(h.config.Limiter).CountUnjudged(unjudged.KindOf(mistake), fmt.Errorf("%w: %s", mistake, refusal.Detail))
	return refusal
}
