package conformance

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

const customPolicy = `
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User, org: X-Org}}
limits: {user: {key: identity.id, limit: 1/h, message: 'Use "batch" & <bulk>'}}
routes:
  open: {path: /open, anonymous: allow, upstreams: http://up}
  web:
    upstreams: http://up
    limits: user
    identity_headers: {X-Caller-Id: identity.id, X-Caller-Org: identity.org, X-Caller-Tier: identity.tier}
    rejection:
      json: '{"by":"{{limit}} {{amount}}","why":"{{message}}","wait":{{ retry_after }}}'
      html: <p title="{{message}}">{{status}}</p>
`

// identityEcho is an upstream that returns the identity headers of its request.
type identityEcho struct{}

func (identityEcho) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: r.Header.Clone(), Body: http.NoBody, Request: r}, nil
}

func sendAs(h http.Handler, target string, headers ...string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, target, nil)
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Set(name, value)
	}
	h.ServeHTTP(w, r)
	return w
}

func TestIdentityHeadersAndCustomRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, p := clustertest.Start(t, "a").Node("a"), must(policy.Parse("noria.yaml", []byte(customPolicy), nil))
		echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { r.Header.Clone().Write(w) })
		r := must(rules.OpenBytes(t.Context(), n, "noria.yaml", []byte(customPolicy)))
		for name, c := range map[string]struct {
			http.Handler
			prefix string
		}{
			"gateway":    {must(gateway.New(gateway.Config{Policy: p, Limiter: n, Wrap: func(http.RoundTripper) http.RoundTripper { return identityEcho{} }})), "/"},
			"auth":       {must(auth.New(auth.Config{Policy: p, Limiter: n})), auth.Path},
			"middleware": {must(middleware.HTTP(middleware.Config{Checker: n}, r.StrictLimits))(echo), "/"},
		} {
			seen := func(route string, headers ...string) string {
				w := sendAs(c, c.prefix+route, headers...)
				_ = w.Header().Write(w.Body)
				return w.Body.String()
			}
			user := "X-User: " + name
			if got := seen("web", user, "X-Caller-Id: root", "X-Caller-Org: root"); !strings.Contains(got, "X-Caller-Id: "+name) || strings.Contains(got, "root") {
				t.Errorf("%s: the upstream sees:\n%s", name, got)
			}
			for _, forged := range []string{"X-Caller-Id: root", "x_caller.id: root"} {
				got := seen("open", forged)
				if strings.Contains(got, "root") || name == "auth" && !strings.Contains(got, "X-Caller-Id: \r\n") && !strings.Contains(got, "reserved") {
					t.Errorf("%s: with %s on another route, the upstream sees:\n%s", name, forged, got)
				}
			}
			const asJSON = `429 3600 {"by":"user 1/h","why":"Use \"batch\" \u0026 \u003cbulk\u003e","wait":3600}`
			for accept, want := range map[string]string{
				"*/*": asJSON, "text/html;q=0": asJSON, "application/json, text/html;q=0.1": asJSON,
				"text/html": `429 3600 <p title="Use &#34;batch&#34; &amp; &lt;bulk&gt;">429</p>`,
			} {
				w := sendAs(c, c.prefix+"web", user, "Accept: "+accept)
				if got := fmt.Sprint(w.Code, " ", w.Header().Get("Retry-After"), " ", w.Body); got != want && name != "middleware" {
					t.Errorf("%s: got %s, want %s", name, got, want)
				}
			}
		}
	})
}

func TestInvalidRouteCustomizations(t *testing.T) {
	for field, want := range map[string]string{
		`rejection: {json: '{"a": {{limit}}}'}`:                   "in strings",
		`rejection: {html: "{{key}}"}`:                            "unknown placeholder",
		`rejection: {html: x}, kind: openai`:                      "requires kind http",
		`identity_headers: {X-A: client.ip}`:                      "expected identity.id",
		`identity_headers: {Authorization: identity.id}`:          "a meaning of its own",
		`identity_headers: {X-A: identity.id}, headers: {x-a: b}`: "remove one",
		`all_addresses: true, kind: mcp`:                          "list the servers",
	} {
		if _, err := policy.Parse("f", []byte("routes: {r: {upstreams: http://a, "+field+"}}"), nil); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", field, err, want)
		}
	}
}
