package target

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/noriahq/noria/bucket/policy"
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
