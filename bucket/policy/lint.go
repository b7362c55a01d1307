package policy

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy/strict"
)

// Doubts returns one-sentence warnings about valid settings that are probably mistakes.
func (p *Policy) Doubts() []string {
	var all []string
	if warning := p.lintProxies(); warning != "" {
		all = append(all, warning)
	}
	all = append(all, p.lintAnonymous()...)
	all = append(all, p.lintUnlimited()...)
	if j := p.Identities.JWT; j != nil && j.Issuer == "" && len(j.Audience) == 0 {
		all = append(all, "identities.jwt has neither issuer nor audience, so it also accepts tokens that its keys signed for other services; set both")
	}
	all = append(all, p.lintPlaceholders()...)
	if tier := p.Identities.AnonymousTier; tier != anonymousTier && !p.Identities.NamesTier(tier) {
		all = append(all, "identities.anonymous_tier: "+p.Identities.DoubtTier(tier))
	}
	all = append(all, p.lintNames()...)
	all = append(all, p.lintModels()...)
	all = append(all, p.lintWeights()...)
	all = append(all, p.lintConditions()...)
	all = append(all, p.lintThresholds()...)
	all = append(all, p.lintSchedulers()...)
	all = append(all, p.lintLogins()...)
	forwards := slices.ContainsFunc(p.Routes, func(r *Route) bool { return len(r.Upstreams) > 0 })
	for _, r := range p.Routes {
		if forwards && len(r.Upstreams) == 0 {
			all = append(all, fmt.Sprintf("route %s has no upstreams, but other routes do: the gateway requires upstreams on every route",
				r.Name))
		}
		if strings.Contains(r.Path, "*") {
			all = append(all, fmt.Sprintf("route %s: path %s contains *, which is matched literally; remove it, because a path already matches everything below it",
				r.Name, r.Path))
		}
		all = append(all, p.lintOwnNames(r)...)
		if r.repeatsVersion() {
			all = append(all, fmt.Sprintf("route %s sends requests to /v1/v1, because the upstream path is prepended to the request path; remove /v1 from the upstream",
				r.Name))
		}
		if !r.Kind.isLLM() || len(r.LLM.Weights) > 0 {
			continue
		}
		reserves, field := r.LLM.DefaultMaxTokens, "llm.default_max_tokens"
		if most := r.LLM.ReserveAtMost; most > 0 && most < reserves {
			reserves, field = most, "llm.reserve_at_most"
		}
		for _, l := range r.Limits {
			if least := l.smallestAmount(); l.Unit == LLMTokens && !r.Schedules(l) && l.weights.main == nil &&
				least.Burst > 0 && least.Burst < reserves {
				all = append(all, fmt.Sprintf("limit %s allows at most %d tokens, but route %s reserves %d for calls without max_tokens, so all such calls are rejected; lower %s",
					l.Name, least.Burst, r.Name, reserves, field))
			}
		}
	}
	return all
}

// repeatsVersion reports whether r always sends /v1/v1 to an upstream. Catch-all routes do not,
// because callers may omit /v1.
func (r *Route) repeatsVersion() bool {
	endsInVersion := func(u *url.URL) bool { return strings.HasSuffix(strings.TrimSuffix(u.Path, "/"), "/v1") }
	return strings.HasPrefix(cmp.Or(r.UpstreamPath, r.Path)+"/", "/v1/") && slices.ContainsFunc(r.Upstreams, endsInVersion)
}

// lintNames warns about unused limits and unknown routes in conditions.
func (p *Policy) lintNames() (all []string) {
	var routes, unused []string
	used := map[*Limit]bool{}
	for _, r := range p.Routes {
		routes = append(routes, r.Name)
		for _, l := range r.Limits {
			used[l] = true
		}
	}
	if len(routes) == 0 {
		return nil
	}
	for _, l := range p.Limits {
		if !used[l] {
			unused = append(unused, l.Name)
		}
		for _, compared := range comparedRoute.FindAllStringSubmatch(l.when.String(), -1) {
			for _, name := range quotedStrings(compared[1]) {
				if !slices.Contains(routes, name) {
					all = append(all, fmt.Sprintf("the condition of limit %s refers to route %q, which does not exist%s",
						l.Name, strict.Clip(name), strict.DidYouMean(name, routes, "%s")))
				}
			}
		}
	}
	if len(unused) > 0 {
		all = append(all, fmt.Sprintf("no route lists %s in its limits; unused limits have no effect", abbreviateList(unused)))
	}
	return all
}

// lintModels warns about limits that use the model but are only on non-LLM routes.
func (p *Policy) lintModels() (all []string) {
	for _, l := range p.Limits {
		if !l.usesAttribute(partModel) {
			continue
		}
		isUsed, hasModels := false, false
		for _, r := range p.Routes {
			if slices.Contains(r.Limits, l) {
				isUsed, hasModels = true, hasModels || r.Kind.isLLM()
			}
		}
		if isUsed && !hasModels {
			all = append(all, fmt.Sprintf("the key or condition of limit %s uses model, which is empty on all routes with that limit: only routes of kind openai or anthropic have a model",
				l.Name))
		}
	}
	return all
}

// comparedRoute matches a comparison of the route's name in a condition.
var comparedRoute = regexp.MustCompile(`(?:^|[^.\w"'])route\s*(?:[=!]=|in)\s*(\[[^\]]*\]|"[^"]*"|'[^']*')`)

var quotedText = regexp.MustCompile(`"([^"]*)"|'([^']*)'`)

func quotedStrings(condition string) (all []string) {
	for _, found := range quotedText.FindAllStringSubmatch(condition, -1) {
		all = append(all, found[1]+found[2])
	}
	return all
}

func abbreviateList(names []string) string {
	const most = 5
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// smallestAmount returns l's smallest amount that admits requests, or the zero Limit.
func (l *Limit) smallestAmount() bucket.Limit {
	all := l.amounts()
	if len(all) == 0 {
		return bucket.Limit{}
	}
	return slices.MinFunc(all, func(a, b bucket.Limit) int { return int(min(max(a.Burst-b.Burst, -1), 1)) })
}

// CoversStrangers reports whether networks are wide enough to include untrusted hosts: at least
// 1/128 of IPv4 or 1/4096 of IPv6, excluding private networks.
func CoversStrangers(networks []netip.Prefix) bool {
	var share4, share6 float64
	for i, n := range networks {
		n = unmapPrefix(n)
		covered := func(o netip.Prefix) bool { return isWithin(n, unmapPrefix(o)) }
		if slices.ContainsFunc(privateNetworks(), covered) || slices.ContainsFunc(networks[:i], covered) {
			continue
		}
		share := math.Pow(2, -float64(n.Bits()))
		if n.Addr().Is4() {
			share4 += share
		} else {
			share6 += share
		}
	}
	return share4 >= 1./128 || share6 >= 1./4096
}

func unmapPrefix(n netip.Prefix) netip.Prefix {
	if n.Addr().Is4In6() && n.Bits() >= 96 {
		return netip.PrefixFrom(n.Addr().Unmap(), n.Bits()-96)
	}
	return n
}

func isWithin(n, o netip.Prefix) bool { return n.Bits() >= o.Bits() && o.Contains(n.Addr()) }

func privateNetworks() []netip.Prefix {
	var all []netip.Prefix
	for _, s := range []string{
		"10.0.0.0/8", "127.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7", "fe80::/10",
	} {
		all = append(all, netip.MustParsePrefix(s))
	}
	return all
}

// lintProxies returns a warning if trusted_proxies is too wide, or "".
func (p *Policy) lintProxies() string {
	if !CoversStrangers(p.TrustedProxies) {
		return ""
	}
	can := []string{"spoof client.ip with " + p.ClientHeader}
	if h := p.Identities.Header; h != nil {
		can = append(can, "impersonate any caller of any tier with "+h.ID)
	}
	return fmt.Sprintf("trusted_proxies includes addresses of untrusted clients, who can then %s; list only your own proxies",
		strings.Join(can, ", and "))
}
