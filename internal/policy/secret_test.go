package policy

import (
	"fmt"
	"strings"
	"testing"
)

// Errors never show upstream header values. A variable's trailing newline is ignored.
func TestHeadersStaySecret(t *testing.T) {
	const variable = "NORIA_ROUTES_R_HEADERS_AUTHORIZATION"
	text := func(v string) []byte {
		return []byte("routes: {r: {upstreams: 'http://up', headers: {Authorization: " + v + "}}}\n")
	}
	for _, c := range []struct {
		text []byte
		env  string
		want string // "" if an error is expected
	}{
		{text("x"), "Bearer sk-live\n", "Bearer sk-live"},
		{text("x"), "Bearer sk-live\r\n", "Bearer sk-live"},
		{text("x"), "Bearer\x00 sk-live", ""},
		{text("x"), "Bearer sk-live" + strings.Repeat("sk-live", maxValue), ""},
		{text(`"Bearer\u0001 sk-live"`), "", ""},
		{text("Bearer \xf6 sk-live"), "", ""},
		{[]byte("routes: {r: {upstreams: 'http://up', headers: 'Authorization:Bearer sk-live'}}\n"), "", ""},
		{[]byte("routes:\n  r:\n    upstreams: http://up\n    headers:\n      Authorization:Bearer sk-live\n"), "", ""},
		{[]byte("routes:\n  r:\n    upstreams: http://up\n    headers:\n      \"Authorization: Bearer sk-live\":\n"), "", ""},
	} {
		env := map[string]string{}
		if c.env != "" {
			env[variable] = c.env
		}
		p, err := Parse("a.yaml", c.text, env)
		switch {
		case c.want == "" && (err == nil || strings.Contains(err.Error(), "sk-live")):
			t.Errorf("%.40q, %.40q: %v, want an error without the key", c.text, c.env, err)
		case c.want != "" && err != nil:
			t.Errorf("%.40q: %v", c.env, err)
		case c.want != "" && p.Routes[0].Headers["Authorization"] != c.want:
			t.Errorf("%.40q became %q", c.env, p.Routes[0].Headers)
		}
	}
}

// An upstream's headers are validated like the route's, and messages never show their values.
func TestUpstreamHeaderErrors(t *testing.T) {
	for headers, want := range map[string]string{
		`{X-Token: "sk-live\n."}`:        "line breaks",
		`{Connection: sk-live}`:          "managed by the gateway",
		`{Transfer-Encoding: sk-live}`:   "managed by the gateway",
		`{Host: sk-live}`:                "upstream_host",
		`{authorization: sk-live}`:       "carries its key",
		`{x-caller: sk-live}`:            "identity_headers",
		`'Authorization:Bearer sk-live'`: "headers",
		`{X-Token: "sk-live ${TOKEN}"}`:  "NORIA_ROUTES_R_UPSTREAMS_0_HEADERS_X_TOKEN",
	} {
		p, err := Parse("a.yaml", []byte("routes: {r: {upstream_key: {env: KEY}, identity_headers: {X-Caller: identity.id}, "+
			"upstreams: [{url: 'http://up', headers: "+headers+"}]}}"), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(p.Warnings())
		}
		if !strings.Contains(got, want) || strings.Contains(got, "sk-live") {
			t.Errorf("%s: got %s, expected %q and no value", headers, got, want)
		}
	}
}

func TestUpstreamHeaderFromVariable(t *testing.T) {
	r := mustParse(t, "routes: {r: {upstreams: [{url: 'http://a'}, {url: 'http://b'}]}}",
		map[string]string{"NORIA_ROUTES_R_UPSTREAMS_1_HEADERS_API_KEY": "sk-live\n"}).Routes[0]
	a, b := r.UpstreamAt(0), r.UpstreamAt(1)
	if a.Headers != nil || a.HasCredential || b.Headers["Api-Key"] != "sk-live" || !b.HasCredential {
		t.Errorf("got %+v and %+v, expected a credential for the second only", a, b)
	}
}
