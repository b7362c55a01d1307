package target

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy"
)

// A path is rejected if servers disagree on its parameters. Other routes keep their encoded slashes.
func TestAmbiguousPathParams(t *testing.T) {
	p, err := policy.Parse("f", []byte(`routes: {rest: {}, export: {path: "/users/{id}/export", loose: true}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for sent, want := range map[string]string{
		"/users/7/export": "export", "/users/a%20b;x/export": "export", "/users/a%3Fb/export": "export",
		"/users/7/export/a%2Fb": "export", "/files/a%2Fb": "rest", "/users/a%2Fb/orders": "rest",
		"/users/a%2Fb/export": "", "/users/a%2fexport/export": "", `/users/a\b/EXPORT`: "", `/users\a%2Fb/export`: "",
		"/users/;x/EXPORT": "", `/users\%20/export`: "", "/users/;x%5Cexport": "", "/users/%20/export": "", "/users/../export": "", "/users/a%2Fb/x/../export": "",
	} {
		u, _ := url.ParseRequestURI(sent)
		to, rejection := Validator{Match: Match}.Validate(p, &http.Request{Method: http.MethodGet, URL: u})
		route := to.Route
		if (rejection != nil) != (want == "") || route != nil && route.Name != want {
			t.Errorf("%s: route %+v and rejection %v, want the route %q", sent, route, rejection, want)
		}
	}
}

// An encoded slash is rejected in each segment of a route with parameters, and accepted after the last.
func TestEncodedSlashWithinParams(t *testing.T) {
	for params := 1; params <= 3; params++ {
		p, err := policy.Parse("f", fmt.Appendf(nil, `routes: {r: {path: %q}}`, "/{a}/{b}/{c}"[:params*len("/{a}")]), nil)
		if err != nil {
			t.Fatal(err)
		}
		for before := range 5 {
			sent := strings.Repeat("/x", before) + "/y%2Fz/x/x/x"
			_, rejection := Validator{Match: Match}.Validate(p, &http.Request{Method: http.MethodGet, URL: parse(t, sent)})
			if want := before < params; (rejection != nil) != want {
				t.Errorf("%s on a route with %d parameters: the rejection is %v, want one: %t", sent, params, rejection, want)
			}
		}
	}
}
