package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

func (r *Route) identityHeadersField() field {
	return omitFromHashIf(field{
		name:        "identity_headers",
		usage:       "headers that tell the upstream who called: identity.id, identity.tier, identity.org or identity.attributes.NAME",
		placeholder: "HEADER", checkName: checkUpstreamHeader, schema: valueSpec{kind: "text"}, put: r.setIdentityHeader,
		canon: func() string { return fmt.Sprintf("%q", r.IdentityHeaders) },
	}, "map[]")
}

func (r *Route) setIdentityHeader(name string, v value) error {
	name, err := parseUpstreamHeader(name)
	attribute, isAttribute := strings.CutPrefix(v.text, "identity.attributes.")
	switch {
	case err != nil:
		return err
	case isReservedHeader(name):
		return fmt.Errorf("%s has a meaning of its own, and every route would remove it; use a name such as X-Caller-Id", name)
	case isAttribute:
		err = checkLabel(attribute)
	case v.text != "identity.id" && v.text != "identity.tier" && v.text != "identity.org":
		err = errors.New("expected identity.id, identity.tier, identity.org or identity.attributes.NAME")
	}
	if err == nil {
		if r.IdentityHeaders == nil {
			r.IdentityHeaders = map[string]string{}
		}
		r.IdentityHeaders[name] = v.text
	}
	return err
}

func isReservedHeader(name string) bool {
	return slices.Contains(KeyHeaders(), name) || strings.HasPrefix(name, "Content-") || slices.Contains([]string{
		"Cookie", "Forwarded", "Te", "Trailer", "Upgrade", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto",
	}, name)
}

// finishIdentityHeaders adds r's names to the policy's.
func (a *builder) finishIdentityHeaders(r *Route, at position) {
	for name := range r.IdentityHeaders {
		if _, isFixed := r.Headers[name]; isFixed || r.UpstreamKey != nil && r.UpstreamKey.Header == name {
			a.addErrorf(at, "routes.%s sets %s in identity_headers, and also in headers or upstream_key; remove one", r.Name, name)
		}
		if i, isListed := slices.BinarySearch(a.policy.IdentityHeaders, name); !isListed && !a.quiet {
			a.policy.IdentityHeaders = slices.Insert(a.policy.IdentityHeaders, i, name)
		}
	}
}
