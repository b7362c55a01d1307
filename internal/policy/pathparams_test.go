package policy

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// rankPath is a slow model of path precedence: the greatest rank wins, and "" does not match.
func rankPath(pattern, path []string) string {
	rank := "r"
	for i, want := range pattern {
		switch {
		case i < len(path) && want[0] == '{':
			rank += "1"
		case i < len(path) && want == path[i]:
			rank += "2"
		default:
			return ""
		}
	}
	return rank
}

// Precedence follows the model. If all routes are loose, the case of a path does not affect it.
func TestPathParamsAgainstModel(t *testing.T) {
	segments := func(most int, of ...string) *rapid.Generator[[]string] {
		return rapid.SliceOfN(rapid.SampledFrom(of), 0, most)
	}
	rapid.Check(t, func(t *rapid.T) {
		patterns := rapid.SliceOfNDistinct(segments(3, "a", "b", "{x}"), 1, 8, func(s []string) string { return fmt.Sprint(s) }).Draw(t, "routes")
		isLoose, text := rapid.Bool().Draw(t, "loose"), "routes:\n"
		for i, pattern := range patterns {
			text += fmt.Sprintf("  r%d: {path: '/%s', loose: %t}\n", i, strings.Join(pattern, "/"), isLoose)
		}
		p, err := Parse("f", []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			path := segments(4, "a", "b", "c", "{x}").Draw(t, "path")
			var want *Route
			best := ""
			for i, pattern := range patterns {
				if rank := rankPath(pattern, path); rank > best {
					want, best = p.Routes[i], rank
				}
			}
			sent := "/" + strings.Join(path, "/")
			if isLoose && rapid.Bool().Draw(t, "upper") {
				sent = strings.ToUpper(sent)
			}
			if got := p.Route("", "GET", sent); got != want {
				t.Fatalf("%s takes %+v, want %+v", sent, got, want)
			}
		}
	})
}

// All spellings share a parameter's bucket, and only the exact one may clear it.
func TestPathParamKey(t *testing.T) {
	p := mustParse(t, `
limits: {l: {key: param.id, limit: 1/s}}
routes: {a: {path: "/users/{id}/login", loose: true, limits: [l]}, b: {path: "/{id}", limits: [l]}}`, nil)
	for sent, wantExact := range map[string]bool{
		"/users/Ann/login": true, "/Ann": false, "/USERS/Ann/Login.json": false, "/users/Ann;x/login": false,
		"/users/Ann%20/login": false, "/users/%41nn/login": false, "/users//Ann/login/x": false,
	} {
		u, _ := url.ParseRequestURI(sent)
		r, m := p.Match("", "GET", u, false), Met{}
		path, isExact := r.Respell(u)
		if err := r.Meet(&Attributes{Path: path}, &m); err != nil || isExact != wantExact || !slices.Equal(m.Keys(nil), []string{"1:l3:Ann"}) {
			t.Errorf("%s: keys %q, exact: %t, error %v", sent, m.Keys(nil), isExact, err)
		}
	}
}

func TestPathParamErrors(t *testing.T) {
	for routes, want := range map[string]string{
		`a: {path: "/a/{x}"}, b: {path: "/a/{x}"}`:             "match the same requests",
		`a: {path: "/a/{x}", limits: [l]}`:                     "uses param.id, but the path is /a/{x}",
		`a: {path: "/{id}/{id}", limits: [l]}`:                 "exactly one",
		`a: {path: "/a/{id}", upstream_path: /b, limits: [l]}`: "remove upstream_path",
	} {
		_, err := Parse("f", []byte("limits: {l: {key: lower(param.id), limit: 1/s}}\nroutes: {"+routes+"}"), nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", routes, err, want)
		}
	}
}

// The time per route does not depend on the number of routes.
func BenchmarkValidateBans(b *testing.B) {
	for _, n := range []int{300, 3000} {
		text := []byte(strings.ReplaceAll(string(manyRoutes(n)), " burst 200", " ban 1m"))
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				p, err := Parse("f", text, nil)
				if err != nil {
					b.Fatal(err)
				}
				p.Warnings()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/route")
		})
	}
}
