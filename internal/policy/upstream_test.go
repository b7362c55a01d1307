package policy

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func describeUpstreams(r *Route) (all []string) {
	for i := range r.Upstreams {
		u := r.UpstreamAt(i)
		line := fmt.Sprintf("%s %q %t %d", u.Name, u.Account, u.HasCredential, u.Priority)
		if u.Key != nil {
			line += " " + u.Key.Header + "=" + u.Key.Value()
		}
		all = append(all, line)
	}
	for _, l := range r.Limits {
		all = append(all, fmt.Sprintf("%s %b", l.Name, r.UpstreamsOf(l)))
	}
	return all
}

func TestUpstreamMappings(t *testing.T) {
	p := mustParse(t, string(testdata(t, "upstreams.yaml")), map[string]string{"A_KEY": "a"})
	check := func(r *Route, want ...string) {
		t.Helper()
		if diff := cmp.Diff(want, describeUpstreams(r)); diff != "" {
			t.Error(diff)
		}
	}
	r := p.Routes[0]
	check(r, `reserved "reserved" true 1 Api-Key=a`, `b.example "" false 1`, `b.example-2 "b.example-2" true 2 Authorization=`,
		"first 1", "shared 101", "second 100")
	check(p.Routes[1], `c.example "c.example" false 1`, "other 1")
	if warnings := p.Warnings(); len(warnings) > 0 {
		t.Error(warnings)
	}
	u := r.UpstreamAt(0)
	for model, want := range map[string]bool{"": true, "gpt-4o": true, "gpt-4o-mini": false, "gpt-5": true, "gpt-5.1": true} {
		if u.Serves(model) != want {
			t.Errorf("Serves(%q) is not %t", model, want)
		}
	}
	r.Upstreams = []*url.URL{{Host: "new"}, r.Upstreams[0]}
	check(r, `new "" false 1`, `reserved "reserved" true 1 Api-Key=a`, "first 10", "shared 10", "second 0")

	const inherits = "routes: {r: {upstream_key: {env: R, header: X-K}, upstreams: [{url: http://a, key: {env: A}}, {url: http://b}]}}"
	check(mustParse(t, inherits, nil).Routes[0], `a "a" true 1 X-K=`, `b "b" true 1`)
	replaced := mustParse(t, inherits, map[string]string{"NORIA_ROUTES_R_UPSTREAMS": "http://c"})
	check(replaced.Routes[0], `c "" true 1`)
	if replaced.Hash != mustParse(t, "routes: {r: {upstream_key: {env: R, header: X-K}, upstreams: http://c}}", nil).Hash {
		t.Error("replaced mappings affect the hash")
	}
}

func TestUpstreamErrorsAndWarnings(t *testing.T) {
	for _, c := range [][3]string{
		{"url: https://c.example, ", "", "requires url"},
		{"priority: 2", "priority: 0", "1 to 100"},
		{"priority: 2", "name: reserved", "rename one"},
		{"gpt-5*", "gpt*5", "only at the end"},
		{"{file: b.key}", "{}", "upstreams.2.key requires either"},
		{"{file: b.key}", "hunter2", "not shown"},
		{"A_KEY", "hunter2", "not shown"},
		{"kind: openai", "kind: openai\n    headers: {Api-Key: x}", "both upstreams.0.key and headers"},
		{"azure: {}", "azure: {limits: shared}", "scheduler azure also lists"},
		{"path: /web", "path: /web, limits: other", "the route also lists"},
		{"schedulers:\n  azure: {}", "  all: {limit: 1/s, learn: requests}\nschedulers:\n  azure: {limits: all}", "each account reports"},
		{"[first, shared]", "[first, second]", "both learn requests"},
		{"5/m", "5/m, key: host", "same key"},
		{"5/m", "5/m, shadow: true", "shadow limit"},
		{"/web, scheduler: azure", "/web", "require a scheduler"},
		{", limits: other", "", "requires limits"},
		{"limits: other", "limits: other, models: x", "has models"},
		{"path: /web", "path: /web, kind: mcp", "MCP session"},
		{"other}]", "other}" + strings.Repeat(", http://x", 64) + "]", "at most 64"},
		{"limits: other", "limits: other, name: reserved", "pause both"},
		{"key: {file: b.key}, ", "", "limit second cannot learn"},
		{"{anonymous: allow}", "{}", "chat (an upstream's key)"},
		{"calls: inference, ", "calls: all, ", "requires calls: inference"},
		{"/v1/rerank/", "/v1/*", "subpaths"},
	} {
		p, err := Parse("f", []byte(strings.Replace(string(testdata(t, "upstreams.yaml")), c[0], c[1], 1)), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(p.Warnings())
		}
		if !strings.Contains(got, c[2]) || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got %s", c, got)
		}
	}
}

func TestAllowsPath(t *testing.T) {
	l := mustParse(t, string(testdata(t, "upstreams.yaml")), nil).Routes[0].LLM
	for request, want := range map[string]bool{
		"GET /v1/files": true, "GET /v1/files/a": true, "PUT /v1/rerank": true,
		"POST /v1/files": false, "GET /v1/filesx": false, "GET /v1": false,
	} {
		if method, path, _ := strings.Cut(request, " "); l.AllowsPath(method, path) != want {
			t.Errorf("AllowsPath(%s) is not %t", request, want)
		}
	}
}
