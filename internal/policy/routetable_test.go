package policy

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// referenceRoute is a slow model of Policy.Route.
func referenceRoute(routes []*Route, host, method, p string) *Route {
	if p = path.Clean("/" + p); p == "" {
		p = "/"
	}
	var best *Route
	most := ""
	for _, r := range routes {
		rank := "" // rank of the host
		if len(r.Hosts) == 0 {
			rank = "0/000"
		}
		for _, h := range r.Hosts {
			if h == host {
				rank = "2/000"
			} else if below, ok := strings.CutPrefix(h, "*"); ok && strings.HasSuffix(host, below) && len(host) > len(below) {
				rank = max(rank, fmt.Sprintf("1/%03d", len(below)))
			}
		}
		under := r.Path == "/" || p == r.Path || strings.HasPrefix(p, r.Path+"/")
		named := " " + strings.Join(r.Methods, " ") + " "
		if rank == "" || !under || len(r.Methods) > 0 && !strings.Contains(named, " "+method+" ") {
			continue
		}
		rank += fmt.Sprintf("/%03d/%d", len(r.Path), min(len(r.Methods), 1))
		if rank > most {
			best, most = r, rank
		}
	}
	return best
}

func TestRouteAgainstModel(t *testing.T) {
	host := rapid.SampledFrom([]string{"a", "a.b", "c.a.b", "d.c.a.b", "b", "x"})
	pattern := rapid.OneOf(host, rapid.Map(host, func(h string) string { return "*." + h }))
	place := rapid.SampledFrom([]string{"/", "/v1", "/v1/chat", "/v1/c", "/v", "/x/y/z"})
	methods := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"GET", "POST", "PUT"}), 0, 2, rapid.ID)
	routes := rapid.Custom(func(t *rapid.T) *Route {
		return &Route{
			Hosts: rapid.SliceOfNDistinct(pattern, 0, 3, rapid.ID).Draw(t, "hosts"), Path: place.Draw(t, "path"),
			Methods: methods.Draw(t, "methods"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		p := &Policy{}
		for range rapid.IntRange(0, 12).Draw(t, "routes") {
			r := routes.Draw(t, "route")
			var trial routeTable // filters out conflicting routes
			clash := false
			for _, have := range append(slices.Clip(p.Routes), r) {
				clash = clash || trial.add(have) != nil
			}
			if !clash {
				p.Routes = append(p.Routes, r)
			}
		}
		for _, r := range p.Routes {
			if err := p.table.add(r); err != nil {
				t.Fatal(err)
			}
		}
		for range 10 {
			h, m := host.Draw(t, "host"), rapid.SampledFrom([]string{"GET", "POST", "PATCH"}).Draw(t, "method")
			at := place.Draw(t, "at") + rapid.SampledFrom([]string{"", "/", "/q", "q", "//q", "/../q", "/./"}).Draw(t, "rest")
			written := rapid.SampledFrom([]string{h, h + ".", h + ":8080", strings.ToUpper(h)}).Draw(t, "written")
			if got, want := p.Route(written, m, at), referenceRoute(p.Routes, h, m, at); got != want {
				t.Fatalf("Route(%q, %s, %q) is %+v, want %+v", written, m, at, got, want)
			}
		}
	})
}

func TestRouteOrderIsIrrelevant(t *testing.T) {
	lines := []string{
		"all: {}", "long: {path: /v1/chat}", "short: {path: /v1}", "put: {path: /v1, methods: [PUT]}",
		"host: {hosts: [a.b]}", "below: {hosts: ['*.b']}",
	}
	for i := range lines {
		p := parseFragment(t, "routes:\n  "+strings.Join(slices.Concat(lines[i:], lines[:i]), "\n  "), nil)
		for request, want := range map[[3]string]string{
			{"x", "GET", "/"}: "all", {"x", "GET", "/v1/chat/x"}: "long", {"x", "PUT", "/v1/chat"}: "long", {"x", "GET", "/v1/x"}: "short",
			{"x", "PUT", "/v1"}: "put", {"a.b", "PUT", "/v1"}: "host", {"c.b", "PUT", "/v1"}: "below", {"b", "PUT", "/v1/x"}: "put",
		} {
			if got := p.Route(request[0], request[1], request[2]); got == nil || got.Name != want {
				t.Errorf("%q takes %+v, want %s", request, got, want)
			}
		}
	}
}

// A route for GET takes HEAD, unless an equally specific route lists HEAD. The case of a method does not matter.
func TestRouteForGetTakesHead(t *testing.T) {
	p := parseFragment(t, `
routes:
  rest: {}
  heads: {methods: [HEAD]}
  any: {path: /a}
  get: {path: /a, methods: [GET]}
  loose: {path: /b, methods: [GET], loose: true}
  get-c: {path: /c, methods: [GET], loose: true}
  head-c: {path: /c, methods: [HEAD]}
  purge: {path: /d, methods: [PURGE]}
`, nil)
	for request, want := range map[string]string{
		"HEAD /": "heads", "HEAD /a": "get", "head /a/x": "get", "get /a": "get", "POST /a": "any", "HEAD /B": "loose",
		"HEAD /c": "head-c", "GET /C": "get-c", "purge /d": "purge",
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := p.Route("", method, path); got.Name != want {
			t.Errorf("%s takes the route %s, want %s", request, got.Name, want)
		}
	}
}

func TestHostAndPathNormalization(t *testing.T) {
	for host, want := range map[string]string{
		"": "", "A.b": "a.b", "a.b.:80": "a.b", "a:80": "a", "[::1]:80": "::1", "[::1]": "::1", "::1": "::1", "a:80:80": "a", ":80": "",
	} {
		if got := normalizeHost(host); got != want {
			t.Errorf("normalizeHost(%q) is %q, want %q", host, got, want)
		}
	}
	for path, want := range map[string]string{
		"": "/", "*": "/", "/": "/", "/a/": "/a", "//a": "/a", "/a/../../b": "/b", "/a/./b": "/a/b", "a/b": "/",
	} {
		if got := cleanPath(path); got != want {
			t.Errorf("cleanPath(%q) is %q, want %q", path, got, want)
		}
	}
}

func TestWeightLookupPrecedence(t *testing.T) {
	p := parseFragment(t, `
routes:
  r:
    kind: openai
    llm:
      weights:
        gpt-4: {input: 2}
        gpt-4*: {input: 3, output: 0.5}
        gpt-*: {input: 4}
        default: {input: 5, cached: 0}
  s: {kind: anthropic, path: /s}
`, nil)
	for model, want := range map[string]Weights{
		"gpt-4": {2000, 1000, 2000}, "gpt-4o": {3000, 500, 3000}, "gpt-5": {4000, 1000, 4000},
		"claude": {5000, 1000, 0}, "": {5000, 1000, 0},
		"gpt-4*": {3000, 500, 3000},
	} {
		if got := p.Routes[0].LLM.Weigh(model); got != want {
			t.Errorf("%s weighs %+v, want %+v", model, got, want)
		}
	}
	if got := p.Routes[1].LLM.Weigh("x"); got != (Weights{1000, 1000, 1000}) {
		t.Errorf("without weights a model weighs %+v", got)
	}
}

func TestParseWeight(t *testing.T) {
	for text, want := range map[string]int64{"0": 0, "1": 1000, "0.1": 100, "1.25": 1250, "999.999": 999_999, "007": 7000} {
		if got, err := parseWeight(text); err != nil || got != want {
			t.Errorf("weight(%q) is %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", ".5", "1.", "-1", "+1", "1e3", "1000", "0.0001", "1,5", "1.-1", "1.+1", "x"} {
		if got, err := parseWeight(text); err == nil {
			t.Errorf("weight(%q) is %d, want an error", text, got)
		}
	}
}
