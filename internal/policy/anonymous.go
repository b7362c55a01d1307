package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// With identities, a route rejects anonymous callers unless it or the policy allows them. Where a
// policy suggests that they may be welcome, it has to say so, because either guess could be wrong.

const allow, deny = "allow", "deny"

func anonymousField(usage string, to *string) field {
	return scalarField("anonymous", usage, valueSpec{kind: "word", enum: []string{allow, deny}}, to, "", strict.Choice(allow, deny))
}

// anonymousField hashes the effect of the field, so that stating the default changes nothing.
func (a *builder) anonymousField(to *Identities) field {
	f := anonymousField("whether callers without credentials are admitted (default: deny with keys, jwt or header, otherwise allow)", &a.anonymous)
	f.hashed = func(string) (string, bool) { return "true", to.DenyAnonymous }
	return f
}

func (r *Route) anonymousField() field {
	return omitFromHashIf(anonymousField(
		"whether this route admits callers without credentials (default: identities.anonymous)", &r.anonymous), "")
}

// resolveAnonymous decides for each route whether it admits anonymous callers.
func (a *builder) resolveAnonymous() {
	const noSource = "%s is deny, but callers have no way to authenticate: add keys, jwt or header to identities"
	ids := &a.policy.Identities
	ids.AllowAnonymous, ids.DenyAnonymous = a.anonymous == allow, a.anonymous != allow && ids.hasSource()
	if a.anonymous == deny && !ids.hasSource() {
		a.addErrorIn("identities.anonymous", noSource, "identities.anonymous")
	}
	for _, r := range a.policy.Routes {
		user := r.identityUser()
		r.UsesIdentity, r.DenyAnonymous = user != "", ids.hasSource() && cmp.Or(r.anonymous, a.anonymous) != allow
		switch {
		case ids.hasSource() && r.anonymous+a.anonymous == "":
			a.requireAnonymous(r)
		case ids.hasSource(), a.anonymous == deny:
		case r.anonymous == deny:
			a.addErrorf(a.routePos[r], noSource, "routes."+r.Name+".anonymous")
		case user != "":
			a.addErrorf(a.routePos[r], "route %s has %s, which depends on the caller, but every caller is anonymous; "+
				"add keys, jwt or header to identities, or use client.ip and a single amount", r.Name, user)
		}
	}
}

// requireAnonymous rejects r, for which anonymous is not stated, if it may be meant to be open.
func (a *builder) requireAnonymous(r *Route) {
	why := "uses no identity"
	if i := slices.IndexFunc(r.Limits, (*Limit).namesAnonymous); i >= 0 {
		why = "has limit " + r.Limits[i].Name + ", which names anonymous callers"
	} else if s := r.Scheduler; s != nil && s.namesAnonymous(a.policy.Identities.AnonymousTier) {
		why = "has scheduler " + s.Name + ", which names anonymous callers"
	} else if r.UsesIdentity && a.policy.Identities.AnonymousTier != anonymousTier {
		why = "could serve the callers of identities.anonymous_tier"
	} else if r.UsesIdentity {
		return
	}
	r.DenyAnonymous = false // or conditions on anonymous callers would get a second error
	a.addErrorf(a.routePos[r], "route %s %s, so the policy must say whether it needs credentials; "+
		"give the route anonymous: allow if it is public, or anonymous: deny if not; in identities, the field applies to every route", r.Name, why)
}

func (l *Limit) namesAnonymous() bool {
	_, hasTier := l.tiers[l.anonymous]
	return hasTier || l.when.namesAnonymous(l.anonymous)
}

func (s *Scheduler) namesAnonymous(tier string) bool {
	return s.weights[tier] > 0 || s.low.namesAnonymous(tier)
}

// namesAnonymous reports whether c, which may be nil, tests for anonymous callers or their tier.
func (c *condition) namesAnonymous(tier string) bool {
	compares := func(variable, text string) bool {
		return c.reads(variable) && slices.Contains(quotedStrings(c.text), text)
	}
	return c != nil && (c.reads("identity.anonymous") || compares("identity.tier", tier) || compares("identity.id", ""))
}

// identityUser names a setting of r that depends on the caller, such as "limit user", or returns "".
func (r *Route) identityUser() string {
	for _, l := range r.Limits {
		if l.tiers != nil || readsIdentity(l.parts, l.when) {
			return "limit " + l.Name
		}
	}
	switch s := r.Scheduler; {
	case s != nil && (len(s.weights) > 0 || readsIdentity(s.tenant, s.low)):
		return "scheduler " + s.Name
	case len(r.IdentityHeaders) > 0:
		return "identity_headers"
	}
	return ""
}

// readsIdentity reports whether a key or a condition, which may be nil, reads the caller.
func readsIdentity(parts []part, when *condition) bool {
	isIdentity := func(name string) bool { return strings.HasPrefix(name, "identity.") }
	return slices.ContainsFunc(parts, func(p part) bool { return isIdentity(p.source()) }) ||
		when != nil && slices.ContainsFunc(variables(), func(v variable) bool { return isIdentity(v.name) && when.reads(v.name) })
}
