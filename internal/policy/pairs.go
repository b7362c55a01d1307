package policy

import (
	"errors"
	"net/url"
	"strings"
)

// maxPairs is the number of parameters or cookies beyond which a request is ambiguous: PHP and
// Express ignore further parameters.
const maxPairs = 1000

// errAmbiguous means that servers disagree on a value, so the limit and the upstream could see
// different ones.
var errAmbiguous = errors.New("the request has an ambiguous parameter or cookie, such as one with two values")

// A pair is a decoded parameter or cookie.
type pair struct {
	name, value string
	ambiguous   bool // servers differ on the value, or on whether the pair exists
}

// appendParameters stops soon after maxPairs.
func (a *Attributes) appendParameters(dst []pair) []pair {
	inFragment := false
	for text := range strings.SplitSeq(a.Query, "&") {
		// Some servers also split at a semicolon, some drop such a parameter, and some ignore everything after #.
		inFragment = inFragment || strings.Contains(text, "#")
		ambiguous := inFragment || strings.Contains(text, ";")
		for piece := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ';' || r == '#' }) {
			if len(dst) > maxPairs {
				return dst
			}
			name, value, _ := strings.Cut(piece, "=")
			dst = append(dst, decodePair(pair{name, value, ambiguous}, url.QueryUnescape))
		}
	}
	return dst
}

// appendCookies stops soon after maxPairs. Unlike net/http, it keeps cookies with invalid
// characters, because other servers accept them.
func (a *Attributes) appendCookies(dst []pair) []pair {
	for _, line := range a.Header["Cookie"] {
		for text := range strings.SplitSeq(line, ";") {
			if len(dst) > maxPairs {
				return dst
			}
			name, value, _ := strings.Cut(text, "=")
			name, value = strings.TrimSpace(name), strings.TrimSpace(value)
			if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
				value = value[1 : len(value)-1]
			}
			if name != "" {
				dst = append(dst, decodePair(pair{name: name, value: value}, url.PathUnescape))
			}
		}
	}
	return dst
}

// decodePair unescapes p. An invalid escape makes the value ambiguous.
func decodePair(p pair, unescape func(string) (string, error)) pair {
	if name, err := unescape(p.name); err == nil {
		p.name = name
	}
	value, err := unescape(p.value)
	return pair{p.name, value, p.ambiguous || err != nil}
}

// findPair fails only with errAmbiguous.
func findPair(all []pair, name string) (value string, found bool, err error) {
	if len(all) > maxPairs {
		return "", false, errAmbiguous
	}
	for _, p := range all {
		if p.name != name {
			// Some servers ignore the case of names, and some read name[] as name.
			if base, _, _ := strings.Cut(p.name, "["); strings.EqualFold(base, name) || strings.EqualFold(p.name, name) {
				return "", false, errAmbiguous
			}
			continue
		}
		if p.ambiguous || found && p.value != value {
			return "", false, errAmbiguous
		}
		value, found = p.value, true
	}
	return value, found, nil
}

// appendSegments appends the cleaned path's segments, each truncated at a semicolon as in servlet containers.
func (a *Attributes) appendSegments(dst []string) []string {
	for segment := range strings.FieldsFuncSeq(cleanPath(a.Path), func(r rune) bool { return r == '/' }) {
		if len(dst) == maxSegments {
			break
		}
		segment, _, _ = strings.Cut(segment, ";")
		dst = append(dst, segment)
	}
	return dst
}

// maxSegments is the number of a path's segments that keys and conditions can use.
const maxSegments = 32
