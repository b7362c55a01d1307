package policy

import (
	"io"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy/bodyfield"
)

// methodField is the query parameter or form field with which applications let a client override the method.
const methodField = "_method"

// MayHaveForm reports whether an application may read a request's body as a form that overrides its method.
func MayHaveForm(method string, header map[string][]string) bool {
	return method == "POST" && bodyfield.MayBeForm(header)
}

// FormMethods returns the methods that the first 64 KiB of a form name, for Policy.Routing, and the
// bytes that it has consumed. The error is that of content, and leaves the other results valid.
func FormMethods(header map[string][]string, content io.Reader) (methods []string, consumed []byte, err error) {
	consumed, err = io.ReadAll(io.LimitReader(content, bodyfield.MaxSize))
	lists, isEncoded := bodyfield.FormValues(header, string(consumed), methodField)
	if isEncoded {
		lists = append(lists, standardMethods()...)
	}
	return splitMethods(lists), consumed, err
}

// methodOverrides returns the methods that a request's headers and raw query name.
func methodOverrides(header map[string][]string, query string) []string {
	lists := bodyfield.QueryValues(query, methodField)
	for name, values := range header {
		if isMethodOverride(name) {
			lists = append(lists, values...)
		}
	}
	return splitMethods(lists)
}

// splitMethods returns the methods in lists, sorted and in upper case.
func splitMethods(lists []string) (methods []string) {
	for _, list := range lists {
		for method := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || isBlank(r) }) {
			methods = append(methods, strings.ToUpper(method))
		}
	}
	slices.Sort(methods)
	return slices.Compact(methods)
}

// isMethodOverride treats _ like -, as CGI servers do.
func isMethodOverride(header string) bool {
	for _, name := range [...]string{"X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override"} {
		if len(header) == len(name) && strings.EqualFold(strings.ReplaceAll(header, "_", "-"), name) {
			return true
		}
	}
	return false
}

func standardMethods() []string {
	return []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE", "QUERY"}
}

// distinctMethods bounds a client's methods: one stands for all that are neither standard nor named
// by the policy, because those have the same routes.
func (t *routeTable) distinctMethods(methods []string) []string {
	slices.Sort(methods)
	unknown := 0
	return slices.DeleteFunc(slices.Compact(methods), func(method string) bool {
		if t.methods[method] || slices.Contains(standardMethods(), method) {
			return false
		}
		unknown++
		return unknown > 1
	})
}
