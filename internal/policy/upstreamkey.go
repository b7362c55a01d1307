package policy

import (
	"errors"
	"regexp"
)

// An UpstreamKey is the source of a route's upstream API key, which clients never see. Exactly one
// of Env and File is set:
//
//	upstream_key: {env: OPENAI_API_KEY}
//	upstream_key: {file: /run/secrets/azure, header: Api-Key}
//
// Policy.Hash covers the source, not the key. Parse tolerates a missing source, because only
// gateways need it.
type UpstreamKey struct {
	Env  string // name of an environment variable
	File string // resolved against the policy's directory; reloaded on change

	// Header is the canonical header name. Default: X-Api-Key for Anthropic, otherwise
	// Authorization, with Bearer added unless the key has a scheme.
	Header string

	value func() string // a function, so printing cannot leak the key
}

// Value returns Env's value at parse time, or "".
func (k *UpstreamKey) Value() string {
	if k.value == nil {
		return ""
	}
	return k.value()
}

// upstreamKeyFields must be read after the route's kind and headers.
func (a *builder) upstreamKeyFields(r *Route) ([]field, func(position)) {
	k := &UpstreamKey{Header: r.keyHeader()}
	return a.keySourceFields(k, "X-Api-Key if kind is anthropic, otherwise Authorization with Bearer"), func(at position) {
		r.UpstreamKey = k
		a.finishKey(r, k, "upstream_key", at)
	}
}

// keyHeader returns the default header of r's keys.
func (r *Route) keyHeader() string {
	switch {
	case r.UpstreamKey != nil:
		return r.UpstreamKey.Header
	case r.Kind == Anthropic:
		return "X-Api-Key"
	}
	return "Authorization"
}

func (a *builder) keySourceFields(k *UpstreamKey, headerDefault string) []field {
	return []field{
		scalarField("env", "environment variable containing the key", valueSpec{kind: "name"}, &k.Env, "", parseVariable),
		a.resolvedPathField("file", "file containing the key, instead of env; reloaded when it changes", &k.File),
		scalarField("header", "header for the key (default: "+headerDefault+")",
			headerSchema(), &k.Header, "", parseUpstreamHeader),
	}
}

// finishKey validates k and reads its variable. name is the field's path within r.
func (a *builder) finishKey(r *Route, k *UpstreamKey, name string, at position) {
	if text := a.secret(k.Env); text != "" {
		k.value = func() string { return text }
	}
	if (k.Env == "") == (k.File == "") {
		a.addErrorf(at, "routes.%s.%s requires either env or file", r.Name, name)
	}
	if _, twice := r.Headers[k.Header]; twice {
		a.addErrorf(at, "routes.%s sets %s in both %s and headers; remove one", r.Name, k.Header, name)
	}
}

// variablePattern excludes lowercase letters so that few API keys match.
var variablePattern = regexp.MustCompile(`^[A-Z_][A-Z0-9_]*$`)

func parseVariable(s string) (string, error) {
	if !variablePattern.MatchString(s) {
		return "", errors.New("expected an environment variable name, in uppercase and without $, such as OPENAI_API_KEY")
	}
	return s, nil
}
