// Package auth serves the authorization sub-requests of nginx, Caddy, Traefik and HAProxy.
//
// Proxies send GET /v1/auth/ROUTE to the --api port. The policy's route of that name lists the limits:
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
//	...
//
// The status is 200, or 429 with a problem+json body; see problem.WriteHeaders for the headers. It is
// 400 for an invalid or ambiguous target, 401 for invalid credentials, 404 for an unknown route,
// and 503 if the request could not be checked or a fail-closed limit (on_lost: deny) has lost its
// holder. With ?deny=403 denials and rejected targets get 403, for nginx, which turns most other
// statuses into 500. Any method is accepted, and the body is ignored.
//
// As in the gateway, identities, trusted_proxies, client_header and ipv6_bits determine the caller.
// The proxy describes the original request in X-Forwarded-Method, -Uri, -Host and -For (falling
// back to X-Real-IP), or in X-Original-Method and -URI. Unless the proxy is in trusted_proxies,
// these are ignored and it counts as the client. A proxy that sets one of two alternative headers
// must strip the other: a mismatch indicates spoofing and gets 400. A missing header that a limit
// needs is logged once.
//
// Limits on llm_tokens, bytes and concurrency need the original request and response. They make the
// policy invalid on a route without upstreams. On a gateway route, they make sub-requests return
// 404.
//
// See docs/tasks/nginx-and-caddy.md for proxy configurations.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package auth

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// Path is the sub-request path prefix. The route name follows it.
const Path = "/v1/auth/"

// ErrConfig is wrapped by errors about a Config or a policy.
var ErrConfig = errors.New("invalid sub-request configuration")

// Config configures a Handler. Limiter is required.
type Config struct {
	// Policy has the routes. Overrides and API keys in the ledger need Rules instead.
	// Default: nil, no routes.
	Policy *policy.Policy

	// Rules, if not nil, override Policy and FileLogger. Other adapters may share them.
	Rules *admit.Rules

	// Limiter decides.
	Limiter capability.Limiter

	// Meter counts what the calls to Limiter do not show. Default: nothing is counted.
	Meter capability.Meter

	// maxHold is the longest that a queued request stays open. A route may set a shorter time. Default: 30s.
	maxHold time.Duration

	// Logger receives internal errors, and warnings about untrusted proxies and missing headers.
	// Default: discard.
	Logger *slog.Logger

	// FileLogger logs reloads of credential files, and warnings about their content. Default: Logger.
	FileLogger *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Meter = capability.MeterOr(c.Meter, c.Limiter)
	if c.maxHold <= 0 {
		c.maxHold = 30 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Handler serves sub-requests. It is safe for concurrent use.
type Handler struct {
	config Config
	rules  atomic.Pointer[rules]
}

// New returns a Handler. It opens only the files that the policy names. Errors wrap
// ErrConfig.
func New(c Config) (_ *Handler, err error) {
	if c.Limiter == nil {
		return nil, fmt.Errorf("%w: Limiter is nil, expected a limiter such as *cluster.Node", ErrConfig)
	}
	if c.Rules == nil {
		if c.Rules, err = admit.New(admit.Config{Policy: c.Policy, Logger: c.Logger, FileLogger: c.FileLogger}); err != nil {
			return nil, configError(err)
		}
	}
	h := &Handler{config: c.withDefaults()}
	if err := c.Rules.Attach(h.prepareRules); err != nil {
		return nil, err
	}
	return h, nil
}

func configError(err error) error {
	if err == nil || errors.Is(err, ErrConfig) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrConfig, err)
}

// Prepare validates p (nil means empty) and returns a function that activates it. Errors wrap ErrConfig.
func (h *Handler) Prepare(p *policy.Policy) (use func(), err error) {
	use, err = h.config.Rules.Prepare(p)
	return use, configError(err)
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	var custom policy.Rejection
	if p := h.decide(w.Header(), r, &custom); p != nil {
		if !admit.WriteCustomRejection(w, r, custom, p) { // some proxies forward it to the client
			p.Write(w, r)
		}
		return
	}
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusOK)
}

// decide returns why r is rejected, or nil. It writes the rate limit and identity headers to header,
// and the route's custom bodies to custom.
func (h *Handler) decide(header http.Header, r *http.Request, custom *policy.Rejection) *problem.Problem {
	rules := h.rules.Load()
	name, _ := strings.CutPrefix(r.URL.Path, Path)
	named := rules.authRoutes[name]
	if named == nil {
		return h.countUnchecked(failure.ErrNotFound,
			problem.NoRoute(cmp.Or(rules.unsupported[name], "The policy has no route with that name; expected "+Path+"ROUTE")))
	}
	denied, err := deniedStatus(r)
	if err != nil {
		return h.countUnchecked(failure.ErrRequest, problem.BadRequest(err.Error()))
	}
	trusted := rules.Callers.Trusts(r)
	if !trusted {
		rules.warnUntrusted(r, h.config.Logger)
	}
	named.warnMissing(r, trusted, h.config.Logger)
	orig, err := rules.readOriginal(r)
	if errors.Is(err, errTarget) {
		return forProxy(h.countUnchecked(failure.ErrRequest, problem.BadRequest(err.Error())), denied)
	} else if err != nil {
		return h.countUnchecked(failure.ErrRequest, problem.BadRequest(err.Error()))
	}

	var q admit.Request
	routing, rejection := rules.routingOf(orig.Request, named.route)
	if rejection != nil {
		q.Recorder(rules.Version, orig.withCredentials(r)).AddRejection(rejection)
		return forProxy(rejection, denied)
	}
	route := routing.Route
	q.NeedsCredentials = addsGuards(routing.Exact, named.route) && routing.Exact.DenyAnonymous
	_ = q.Identify(rules.Version, route, orig.attributes(routing), orig.withCredentials(r)) // the verdict has both errors
	_ = q.Resolve(r.Context())
	rejection, err = q.Verdict.Decide(r.Context(), h.config.Limiter, h.config.maxHold)
	if err != nil {
		if rejection = problem.NoRoomForBan(err, q.Verdict.HasBan()); rejection != nil {
			rejection.Status = denied // proxies may fail open on 503
			return rejection
		}
		if rejection = problem.Unchecked(err); rejection.Status == http.StatusInternalServerError {
			h.config.Logger.Error("cannot decide sub-request", "err", err)
		}
		return rejection
	}
	q.Verdict.WriteHeaders(header)
	*custom = route.Rejection
	if rejection == nil {
		writeIdentity(header, rules.Policy, route, q.Attributes.Caller)
	}
	return forProxy(rejection, denied)
}

// writeIdentity includes empty headers, so that the proxy overwrites those of the client.
func writeIdentity(header http.Header, p *policy.Policy, route *policy.Route, caller *policy.Caller) {
	admit.ReplaceCallerHeaders(header, p, route, caller)
	for _, name := range p.IdentityHeaders {
		header.Set(name, header.Get(name))
	}
}

// forProxy gives a rejection that the client has caused the status 403, if the proxy asks for that.
// nginx would take 400, 404 or 429 for an outage. rejection may be nil.
func forProxy(rejection *problem.Problem, denied int) *problem.Problem {
	if rejection != nil && denied == http.StatusForbidden && rejection.Status != http.StatusUnauthorized &&
		rejection.Status < problem.ClientGone {
		rejection.Status = denied
	}
	return rejection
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

// countUnchecked counts a misconfigured proxy's sub-request. No limit was checked, and some proxies
// fail open.
func (h *Handler) countUnchecked(cause error, rejection *problem.Problem) *problem.Problem {
	h.config.Meter.CountUnchecked(capability.KindOf(cause), fmt.Errorf("%w: %s", cause, rejection.Detail))
	return rejection
}
