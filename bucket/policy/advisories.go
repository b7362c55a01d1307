package policy

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Advisories returns one-sentence notes on valid but risky settings. Unlike the warnings from
// Doubts, they do not fail "noria config check --strict", so releases can add them safely.
func (p *Policy) Advisories() []string {
	var all []string
	all = append(all, p.adviseAudience()...)
	all = append(all, p.adviseSharedFiles()...)
	all = append(all, p.adviseMonths()...)
	all = append(all, p.adviseLogins()...)
	all = append(all, p.adviseHead()...)
	all = append(all, p.adviseLoose()...)
	all = append(all, p.advisePathParams()...)
	all = append(all, p.adviseRejections()...)
	all = append(all, p.adviseUpstreamSpaces()...)
	all = append(all, p.adviseModelSpaces()...)
	all = append(all, p.adviseLimitCounts()...)
	return all
}

// maxRequestLimits is the number of limits that a cluster can check atomically.
const maxRequestLimits = 1000

// adviseLimitCounts is no error, because conditions and tiers may keep each request within the bound.
func (p *Policy) adviseLimitCounts() (all []string) {
	for _, r := range p.Routes {
		if len(r.Limits) > maxRequestLimits {
			all = append(all, fmt.Sprintf("route %s has %d limits, including its scheduler's and upstreams', "+
				"but a request that meets more than %d fails; split the route", r.Name, len(r.Limits), maxRequestLimits))
		}
	}
	return all
}

// adviseUpstreamSpaces reports what is probably two URLs. It omits the URL, whose path may be a secret.
func (p *Policy) adviseUpstreamSpaces() (all []string) {
	for _, r := range p.Routes {
		for i, u := range r.Upstreams {
			if strings.ContainsFunc(u.RawPath, isBlank) { // Path would also have a space for %20
				all = append(all, fmt.Sprintf("route %s: the URL of upstream %d contains white space, which becomes part of its path; "+
					"write several upstreams as a list such as [a, b], or a space as %%20", r.Name, i+1))
			}
		}
	}
	return all
}

// adviseModelSpaces reports what is probably two model names.
func (p *Policy) adviseModelSpaces() (all []string) {
	check := func(owner, model string) {
		if strings.ContainsFunc(model, isBlank) {
			all = append(all, fmt.Sprintf("%s: the model name %q contains white space, which is matched literally; "+
				"remove it, or write each model separately", owner, model))
		}
	}
	for _, alias := range slices.Sorted(maps.Keys(p.models.exact)) {
		check("models", alias)
	}
	for _, pattern := range p.models.patterns {
		check("models", pattern.text)
	}
	for _, r := range p.Routes {
		for _, u := range r.Upstreams {
			if m := r.mappings[u]; m != nil {
				for _, model := range m.Models {
					check("route "+r.Name, model)
				}
			}
		}
	}
	p.eachWeight(check)
	return all
}

// upperCaseM matches the unit M in an amount. It means minutes here, but months in many other tools.
var upperCaseM = regexp.MustCompile(`[/\s]\d*M\b`)

func (p *Policy) adviseMonths() (all []string) {
	for _, l := range p.Limits {
		if l.monthLike != "" {
			all = append(all, fmt.Sprintf(`limit %s: M in %q means minutes; write m for minutes, or "30d" or "quota AMOUNT per month" for a month`,
				l.Name, l.monthLike))
		}
	}
	return all
}

// adviseAudience warns about an issuer without an audience. Doubts warns if both are missing.
func (p *Policy) adviseAudience() []string {
	if j := p.Identities.JWT; j == nil || j.Issuer == "" || len(j.Audience) > 0 {
		return nil
	}
	return []string{
		"identities.jwt has no audience, so it also accepts tokens that the issuer signed for other services; set identities.jwt.audience",
	}
}

// adviseSharedFiles warns about LLM routes that share a provider account without setting llm.calls.
func (p *Policy) adviseSharedFiles() []string {
	var shared []string
	for _, r := range p.Routes {
		if r.Kind.isLLM() && r.LLM.Calls == "" && r.credential() != "" {
			shared = append(shared, r.Name)
		}
	}
	if len(shared) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("callers of route %s share one upstream key, so they can read and delete each other's files and other stored objects; "+
		"set llm.calls: inference, or llm.calls: all if this is intended", abbreviateList(shared))}
}
