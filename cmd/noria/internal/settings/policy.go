package settings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
)

// PolicyOf returns s's effective policy, or nil. It is an error if a flag and the policy would
// override each other, or if either needs something that the other does not state.
func PolicyOf(s Settings) (p *policy.Policy, err error) {
	if s.Gateway.Upstream == nil {
		p, err = s.Policy, s.Gateway.checkUnusedFlags()
	} else if s.Policy != nil {
		err = cli.Usagef("--upstream is %s and the configuration has a policy, which it would turn off: "+
			"remove --upstream or gateway.upstream, and give the policy a route with upstreams and limits", s.Gateway.Upstream.Host)
	} else if p, err = s.Gateway.policy(); err != nil {
		err = cli.Usagef("%w", err)
	}
	if err != nil || p == nil {
		return nil, err
	}
	return p, cmp.Or(checkUpstreams(p), s.checkProxies(p), s.checkCredentials(p), s.checkStateChosen(p))
}

// checkUnusedFlags rejects the flags that only --upstream uses.
func (f Gateway) checkUnusedFlags() error {
	for _, name := range slices.Sorted(maps.Keys(f.flags)) {
		if f.flags[name].IsSet() {
			return cli.Usagef("--%s is set, but applies only with --upstream: "+
				"add --upstream, or remove the flag, its variable or its field, and use the policy's limits and trusted_proxies", name)
		}
	}
	return nil
}

// policy returns the policy that the flags describe. They cannot require credentials.
func (f Gateway) policy() (*policy.Policy, error) {
	text := fmt.Appendf(nil, `
identities: {anonymous: allow}
limits:
  client: {key: [%q], limit: %q}
routes:
  all: {path: /, upstreams: [%q], limits: [client]}
`, f.key, f.limit, f.Upstream)
	if flag := f.flags[flagProxies]; flag != nil && flag.IsSet() {
		networks := slices.DeleteFunc(append([]string{}, f.proxies...), func(s string) bool { return s == noProxies })
		list, _ := json.Marshal(networks) // strings never fail
		text = fmt.Appendf(text, "trusted_proxies: %s\n", list)
	}
	return policy.Parse("--upstream", text, nil)
}

func hasUpstreams(r *policy.Route) bool { return len(r.Upstreams) > 0 }

// checkUpstreams rejects routes that a gateway could not serve. Middleware ignores upstreams.
func checkUpstreams(p *policy.Policy) error {
	if i := slices.IndexFunc(p.Routes, func(r *policy.Route) bool { return !hasUpstreams(r) }); i >= 0 && slices.ContainsFunc(p.Routes, hasUpstreams) {
		return cli.Usagef("route %s has no upstreams, but other routes do: add upstreams to every route", p.Routes[i].Name)
	}
	return nil
}

// checkProxies requires trusted_proxies where other machines can send requests that count by address.
// No default is safe: behind a load balancer all clients would share its address, and trusting a
// network that has none would let clients choose theirs.
func (s *Settings) checkProxies(p *policy.Policy) error {
	i := slices.IndexFunc(p.Routes, func(r *policy.Route) bool { return r.AddressUser() != "" })
	if i < 0 || p.StatesProxies {
		return nil
	}
	r, exposed := p.Routes[i], s.Listen.Exposed()
	var listener string
	switch {
	case hasUpstreams(r) && exposed[PortHTTP] != "" && len(s.Gateway.Balancers) == 0:
		listener = "the gateway listens on " + exposed[PortHTTP]
	case exposed[PortAPI] != "" && s.Gateway.Upstream == nil:
		listener = "/v1/auth listens on " + exposed[PortAPI]
	default:
		return nil
	}
	const why = "%s, and %s counts by client address, at least for anonymous callers, so all clients behind a proxy would share it: "
	if s.Gateway.Upstream != nil {
		return cli.Usagef(why+"list your load balancers, as in --trusted-proxies 10.0.0.0/8 (gateway.trusted_proxies in a file), "+
			"or pass --trusted-proxies none if clients connect directly", listener, "--limit")
	}
	return cli.Usagef(why+"list your proxies and load balancers, as in trusted_proxies: [10.0.0.0/8], "+
		"or set trusted_proxies: [] if clients connect directly", listener, r.AddressUser())
}

// checkCredentials keeps other machines from using an upstream's credential by accident.
func (s *Settings) checkCredentials(p *policy.Policy) error {
	if at := s.Listen.Exposed()[PortHTTP]; at != "" {
		if open := p.OpenCredentials(); open != "" {
			return cli.Usagef("the gateway listens on %s, and %s", at, open)
		}
	}
	return nil
}
