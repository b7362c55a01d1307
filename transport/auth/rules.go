package auth

import (
	"fmt"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
)

// rules are a policy, prepared for serving requests.
type rules struct {
	*admit.Version
	sites  map[string]*site  // by the route's name
	unfit  map[string]string // by a gateway route's name: the reason why it does not work for sub-requests
	needs  []*need           // all parts, whether limits read them or not
	warned atomic.Bool       // an untrusted proxy was logged
}

// A site is a route with the parts of the original request that its limits read.
type site struct {
	route *policy.Route
	needs []*need
}

// prepareRules returns a function that makes h serve v.
func (h *Handler) prepareRules(v *admit.Version) (use func(), err error) {
	if err := Check(v.Policy); err != nil {
		return nil, err
	}
	clientHeader := v.Callers.ClientHeader()
	r := &rules{Version: v, sites: map[string]*site{}, unfit: map[string]string{}, needs: allNeeds(clientHeader)}
	for _, route := range v.Policy.Routes {
		if why := whyUnfit(route); why != "" {
			r.unfit[route.Name] = why
			continue
		}
		r.sites[route.Name] = &site{route: route, needs: needsOf(route, clientHeader)}
	}
	return func() { h.rules.Store(r) }, nil
}

// Check returns an error if p has a route without upstreams whose limits do not work for sub-requests. Such a route
// serves nothing else. It opens no files. The error wraps ErrConfig.
func Check(p *policy.Policy) error {
	for _, route := range p.Routes {
		if why := whyUnfit(route); why != "" && len(route.Upstreams) == 0 {
			return fmt.Errorf("%w: %s; add upstreams to make it a gateway route, or use a limit that counts requests on arrival", ErrConfig, why)
		}
	}
	return nil
}

// whyUnfit returns the reason why route does not work for sub-requests, or "" if it does.
func whyUnfit(route *policy.Route) string {
	for _, l := range route.Limits {
		if !l.Count.IsZero() {
			return fmt.Sprintf("route %s has limit %s with count, which /v1/auth cannot enforce because it does not see the response status", route.Name, l.Name)
		}
		if l.Uses("body") {
			return fmt.Sprintf("route %s has limit %s with a body field, which /v1/auth cannot enforce because it does not see the body", route.Name, l.Name)
		}
		if l.Unit != policy.Requests {
			return fmt.Sprintf("route %s has limit %s with unit %s, which a sub-request cannot enforce because it does not see the request finish", route.Name, l.Name, l.Unit)
		}
	}
	return ""
}
