package policy

import (
	"errors"
	"regexp"
)

// An UpstreamKey is the source of the key that the upstreams of a route get, and that clients never see. Exactly one of
// Env and File is set:
//
//	upstream_key: {env: OPENAI_API_KEY}
//	upstream_key: {file: /run/secrets/azure, header: Api-Key}
//
// Policy.Hash depends on the source and not on the key. Parse does not require that the source exists, because only a
// gateway needs the key.
type UpstreamKey struct {
	Env  string // name of an environment variable
	File string // path of a file, which is read again when it changes; a relative path begins at the policy's directory

	// Header is the canonical name of the header for the key. Default: X-Api-Key on routes of kind Anthropic, and
	// otherwise Authorization. There, Bearer is put before a key that does not begin with a scheme.
	Header string

	value func() string // a function, so that printing the struct does not show the key
}

// Value returns the value that the variable k.Env had in the environment that Parse got, or "".
func (k *UpstreamKey) Value() string {
	if k.value == nil {
		return ""
	}
	return k.value()
}

// upstreamKey returns the table of a route's upstream_key. The route's kind and headers must be read first.
func (a *draft) upstreamKey(r *Route) ([]field, func(place)) {
	k := &UpstreamKey{Header: "Authorization"}
	if r.Kind == Anthropic {
		k.Header = "X-Api-Key"
	}
	table := []field{
		scalarField("env", "environment variable containing the key", form{kind: "name"}, &k.Env, "", parseVariable),
		a.fileBeside("file", "file containing the key, instead of env; reloaded when it changes", &k.File),
		scalarField("header", "header for the key (default: X-Api-Key if kind is anthropic, otherwise Authorization with Bearer)",
			form{kind: "header"}, &k.Header, "", parseSentHeader),
	}
	return table, func(at place) {
		r.UpstreamKey = k
		if text := a.secret(k.Env); text != "" {
			k.value = func() string { return text }
		}
		if (k.Env == "") == (k.File == "") {
			a.addErrorf(at, "routes.%s.upstream_key requires either env or file", r.Name)
		}
		if _, twice := r.Headers[k.Header]; twice {
			a.addErrorf(at, "routes.%s sets %s in both upstream_key and headers; remove one", r.Name, k.Header)
		}
	}
}

// variablePattern matches the name of an environment variable. Small letters are left out, so that few keys match.
var variablePattern = regexp.MustCompile(`^[A-Z_][A-Z0-9_]*$`)

// parseVariable parses the name of an environment variable.
func parseVariable(s string) (string, error) {
	if !variablePattern.MatchString(s) {
		return "", errors.New("expected an environment variable name, in uppercase and without $, such as OPENAI_API_KEY")
	}
	return s, nil
}
