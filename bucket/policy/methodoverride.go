package policy

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/internal/bodyfield"
)

// methodField is the query parameter or form field with which applications let a client override the method.
const methodField = "_method"

// methodOverrides returns the methods that a request's headers and raw query name, sorted and in upper case.
func methodOverrides(header map[string][]string, query string) []string {
	lists := bodyfield.QueryValues(query, methodField)
	for name, values := range header {
		if isMethodOverride(name) {
			lists = append(lists, values...)
		}
	}
	var methods []string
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
	header = strings.ReplaceAll(header, "_", "-")
	return strings.EqualFold(header, "X-HTTP-Method-Override") || strings.EqualFold(header, "X-HTTP-Method") ||
		strings.EqualFold(header, "X-Method-Override")
}
