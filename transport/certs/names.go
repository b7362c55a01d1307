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

// DefaultNames is the default pattern for a node's name in its certificate, a URI in the form of SPIFFE.
const DefaultNames = "spiffe://noria/{label}/node/{name}"

// CheckName returns pattern unchanged, and an error if it is not a valid name pattern. A pattern is a URI with a
// scheme, or a DNS name. In a pattern, {label} stands for the cluster's label, {name} for the node's name, and * for
// any one part. Parts are separated by slashes in a URI and by dots in a DNS name.
func CheckName(pattern string) (string, error) {
	_, err := compileName(pattern, "x")
	return pattern, err
}

// A name is a compiled pattern.
type name struct {
	pattern string
	uri     bool
	match   *regexp.Regexp // its capture group, if it has one, matches the node's name
}

// compileName compiles the pattern for the cluster with the given label.
func compileName(pattern, label string) (name, error) {
	n := name{pattern: pattern, uri: strings.Contains(pattern, "://")}
	bad := errors.New("expected a URI such as " + DefaultNames + ", or a DNS name such as {name}.noria.svc")
	bare := strings.NewReplacer("{label}", "l", "{name}", "n", "*", "x").Replace(pattern)
	if bare == "" || len(pattern) > 1024 || strings.ContainsAny(bare, "{} \t\r\n") || strings.Count(pattern, "{name}") > 1 {
		return name{}, bad
	}
	if u, err := url.Parse(bare); n.uri && (err != nil || u.Scheme == "" || u.Host == "") {
		return name{}, bad
	}
	if !n.uri && strings.ContainsAny(bare, "/:@") {
		return name{}, bad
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
		return name{}, bad
	}
	n.match = match
	return n, nil
}

// matches reports whether leaf has a name that matches n. If n contains {name}, that part must equal id, unless id is
// "".
func (n name) matches(leaf *x509.Certificate, id string) bool {
	if n.uri {
		return slices.ContainsFunc(leaf.URIs, func(u *url.URL) bool { return n.matchesText(u.String(), url.PathEscape(id), id == "") })
	}
	return slices.ContainsFunc(leaf.DNSNames, func(d string) bool { return n.matchesText(strings.ToLower(d), strings.ToLower(id), id == "") })
}

// matchesText does the same as matches for a single name.
func (n name) matchesText(text, id string, anyone bool) bool {
	found := n.match.FindStringSubmatch(text)
	return found != nil && (len(found) == 1 || anyone || found[1] == id)
}

// maxNames is the number of a certificate's names that an error lists.
const maxNames = 4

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
	if len(all) > maxNames {
		all = append(all[:maxNames], "and more")
	}
	return clipText(strings.Join(all, ", "))
}

// clipText shortens a text that came from another party, for use in errors and logs.
func clipText(s string) string {
	const most = 300
	if len(s) > most {
		return s[:most] + "..."
	}
	return s
}
