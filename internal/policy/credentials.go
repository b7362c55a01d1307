package policy

import (
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"

	"github.com/noriahq/noria/internal/policy/strict"
)

// OpenCredentials describes the routes whose credential anyone can use without an explicit
// "anonymous: allow", with the fix, or returns "". It is an error for a gateway beyond loopback.
func (p *Policy) OpenCredentials() string {
	if p.Identities.hasSource() || p.Identities.AllowAnonymous {
		return ""
	}
	var open []string
	for _, r := range p.Routes {
		if what := r.credential(); what != "" && r.anonymous == "" {
			open = append(open, fmt.Sprintf("%s (%s)", r.Name, what))
		}
	}
	if len(open) == 0 {
		return ""
	}
	return fmt.Sprintf("anyone who can reach the gateway can use the credential of route %s; "+
		"set identities with keys, jwt or header, or identities.anonymous: allow if this is intended", abbreviateList(open))
}

// lintUnlimited warns about routes with a credential but no limits field.
func (p *Policy) lintUnlimited() []string {
	var open []string
	for _, r := range p.Routes {
		if what := r.credential(); what != "" && r.Limits == nil {
			open = append(open, fmt.Sprintf("%s (%s)", r.Name, what))
		}
	}
	if len(open) == 0 {
		return nil
	}
	return []string{
		fmt.Sprintf("route %s has no limits, so callers have unlimited use of its upstreams; add limits, or set limits: [] if this is intended",
			abbreviateList(open)),
	}
}

var (
	// credentialName matches typical credential header names.
	credentialName = regexp.MustCompile(`(?i)(key|token|secret|pass|passwd|password|auth|authorization|authentication|cookie|credentials?|signature|jwt|assertion)($|[-_])`)

	credentialValue = regexp.MustCompile(`(?i)^(bearer|basic) `)
)

// HasCredential reports whether r authenticates to any upstream, so that its callers share an
// account. It is too slow to call per request.
func (r *Route) HasCredential() bool { return r.credential() != "" }

// credential names the setting that authenticates r upstream, or returns "". Only URL paths need
// checking, because ParseUpstream rejects userinfo and queries.
func (r *Route) credential() string {
	if what := r.sharedCredential(); what != "" {
		return what
	}
	for _, u := range r.Upstreams {
		if m := r.mappings[u]; m != nil && m.hasOwnCredential() {
			return "an upstream's key"
		}
	}
	return ""
}

func (u *Upstream) hasOwnCredential() bool {
	return u.Key != nil || containsKey(u.URL.Path) || credentialHeader(u.Headers) != ""
}

// credentialHeader returns the name of a header that appears to carry a credential, or "".
func credentialHeader(headers map[string]string) string {
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if v := headers[name]; v != "" && (credentialName.MatchString(name) || credentialValue.MatchString(v) || containsKey(v)) {
			return name
		}
	}
	return ""
}

func containsKey(s string) bool { return strict.HideKeys(s) != s }

// sharedCredential is like credential, but ignores those of upstreams written as mappings.
func (r *Route) sharedCredential() string {
	switch {
	case len(r.Upstreams) == 0:
		return ""
	case r.UpstreamKey != nil:
		return "upstream_key"
	case r.UpstreamTLS.Cert != "":
		return "upstream_tls.cert"
	}
	if name := credentialHeader(r.Headers); name != "" {
		return "header " + strict.Clip(name)
	}
	hasKey := func(u *url.URL) bool { return r.mappings[u] == nil && containsKey(u.Path) }
	if containsKey(r.UpstreamPath) || slices.ContainsFunc(r.Upstreams, hasKey) {
		return "its upstream path appears to contain a key"
	}
	return ""
}
