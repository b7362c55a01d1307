package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// DefaultNames is the default node name pattern, a SPIFFE URI.
const DefaultNames = "spiffe://noria/{label}/node/{name}"

// CheckName validates pattern and returns it unchanged. A pattern is a URI with a scheme, or a DNS
// name. {label} stands for the cluster label, {name} for the node name, and * for one path segment
// or DNS label.
func CheckName(pattern string) (string, error) {
	_, err := compileName(pattern, "x")
	return pattern, err
}

type namePattern struct {
	pattern string
	uri     bool
	match   *regexp.Regexp // captures the node name, if any
}

func compileName(pattern, label string) (namePattern, error) {
	n := namePattern{pattern: pattern, uri: strings.Contains(pattern, "://")}
	bad := errors.New("expected a URI such as " + DefaultNames + ", or a DNS name such as {name}.noria.svc")
	bare := strings.NewReplacer("{label}", "l", "{name}", "n", "*", "x").Replace(pattern)
	if bare == "" || len(pattern) > 1024 || strings.ContainsAny(bare, "{} \t\r\n") || strings.Count(pattern, "{name}") > 1 {
		return namePattern{}, bad
	}
	if u, err := url.Parse(bare); n.uri && (err != nil || u.Scheme == "" || u.Host == "") {
		return namePattern{}, bad
	}
	if !n.uri && strings.ContainsAny(bare, "/:@") {
		return namePattern{}, bad
	}
	part, whole, said := `[^.]+`, `(.+)`, strings.ToLower(label)
	if n.uri {
		part, whole, said = `[^/]+`, `([^/]+)`, url.PathEscape(label)
	}
	expr := regexp.QuoteMeta(pattern)
	expr = strings.ReplaceAll(expr, `\{label\}`, regexp.QuoteMeta(said))
	expr = strings.ReplaceAll(expr, `\{name\}`, whole)
	expr = strings.ReplaceAll(expr, `\*`, part)
	if !n.uri {
		expr = "(?i)" + expr
	}
	match, err := regexp.Compile("^(?:" + expr + ")$")
	if err != nil {
		return namePattern{}, bad
	}
	n.match = match
	return n, nil
}

// matches reports whether leaf has a name that matches n. If n contains {name}, that part must equal id, unless id is
// "".
func (n namePattern) matches(leaf *x509.Certificate, id string) bool {
	if n.uri {
		return slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool { return n.matchesText(u.String(), url.PathEscape(id), id == "") })
	}
	return slices.ContainsFunc(leaf.DNSNames, func(d string) bool {
		return n.matchesText(strings.ToLower(d), strings.ToLower(id), id == "")
	})
}

func (n namePattern) matchesText(text, id string, anyone bool) bool {
	found := n.match.FindStringSubmatch(text)
	return found != nil && (len(found) == 1 || anyone || found[1] == id)
}

const maxNamesInError = 4

// namesOf returns the names of leaf, for errors.
func namesOf(leaf *x509.Certificate) string {
	var all []string
	for _, u := range leaf.URIs {
		all = append(all, u.String())
	}
	all = append(all, leaf.DNSNames...)
	if len(all) == 0 {
		return fmt.Sprintf("no name (its subject is %q)", clipText(leaf.Subject.CommonName))
	}
	if len(all) > maxNamesInError {
		all = append(all[:maxNamesInError], "and more")
	}
	return clipText(strings.Join(all, ", "))
}

// clipText truncates untrusted text for errors and logs.
func clipText(s string) string {
	const most = 300
	if len(s) > most {
		return s[:most] + "..."
	}
	return s
}
