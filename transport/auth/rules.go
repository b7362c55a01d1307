package auth

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/identity"
)

// rules are a policy, prepared for serving requests.
type rules struct {
	callers *identity.Finder
	sites   map[string]*site  // by the route's name
	unfit   map[string]string // by a gateway route's name: the reason why it does not work for sub-requests
	needs   []*need           // all parts, whether limits read them or not
	warned  atomic.Bool       // an untrusted proxy was logged
}

// A site is a route with its queue.
type site struct {
	route   *policy.Route
	waiting chan struct{} // has an element for each request that waits for its turn
	needs   []*need
}

// newRules returns the rules of p, which may be nil. The argument before is the Finder of the previous rules.
func newRules(p *policy.Policy, before *identity.Finder, logger *slog.Logger) (*rules, error) {
	if p == nil {
		p = &policy.Policy{}
	}
	if err := Check(p); err != nil {
		return nil, err
	}
	callers, err := identity.New(identity.Config{
		Identities: p.Identities, TrustedProxies: p.TrustedProxies, ClientHeader: p.ClientHeader, IPv6Bits: p.IPv6Bits, Logger: logger, Before: before,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: identities: %w", ErrConfig, err)
	}
	r := &rules{callers: callers, sites: map[string]*site{}, unfit: map[string]string{}, needs: allNeeds(callers.ClientHeader())}
	for _, route := range p.Routes {
		if why := whyUnfit(route); why != "" {
			r.unfit[route.Name] = why
			continue
		}
		r.sites[route.Name] = &site{route: route, waiting: make(chan struct{}, max(1, route.Queue.Requests)), needs: needsOf(route, callers.ClientHeader())}
	}
	return r, nil
}

// Check returns an error if p has a route without upstreams whose limits do not work for sub-requests. Such a route
// serves nothing else. It opens no files. The error wraps ErrConfig.
func Check(p *policy.Policy) error {
	for _, route := range p.Routes {
		if why := whyUnfit(route); why != "" && len(route.Upstreams) == 0 {
			return fmt.Errorf("%w: %s; want upstreams, which make the route a gateway's, or a limit of requests", ErrConfig, why)
		}
	}
	return nil
}

// whyUnfit returns the reason why route does not work for sub-requests, or "" if it does.
func whyUnfit(route *policy.Route) string {
	for _, l := range route.Limits {
		if l.Unit != policy.Requests {
			return fmt.Sprintf("routes.%s has the limit %s of %s, which a sub-request cannot hold: it does not see the request's end", route.Name, l.Name, l.Unit)
		}
	}
	return ""
}
