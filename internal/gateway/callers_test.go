package gateway_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/internal/admit/identity"
)

// keyFile writes a key file that maps "sk-ann" to ann in tier pro.
func keyFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(path, []byte("keys:\n  - {sha256: "+identity.HashKey("sk-ann")+", id: ann, tier: pro}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A key works wherever vendor SDKs send it, and only the key is stripped.
func TestAPIKeyInVendorHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := make(chan *http.Request, 1)
		r := newFixture(t, fmt.Sprintf(`
identities:
  keys: {file: %q}
  anonymous: allow
limits:
  user: {key: identity.id, tiers: {pro: 600/h, default: 5/h}}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [user]}
`, keyFile(t)), hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen <- r })})
		for _, c := range []struct {
			path    string
			headers []string
			query   string // query that the upstream gets
		}{
			{"/v1/models", []string{"Authorization", "Bearer sk-ann"}, ""},
			{"/v1/models", []string{"X-Api-Key", "sk-ann"}, ""},
			{"/v1/models?api-version=1", []string{"Api-Key", "sk-ann"}, "api-version=1"},
			{"/v1/models", []string{"X-Goog-Api-Key", "sk-ann"}, ""},
			{"/v1/models?alt=sse&key=sk-ann", nil, "alt=sse"},
			{"/v1/models", []string{"Api-Key", "sk-ann", "Authorization", "Bearer own"}, ""},
		} {
			res, body := r.do("GET", c.path, "", append([]string{"X-Mine", "1"}, c.headers...)...)
			if res.StatusCode != http.StatusOK || res.Header.Get("X-Ratelimit-Limit") != "600" {
				t.Fatalf("%s with %q gets %d with %v: %s", c.path, c.headers, res.StatusCode, res.Header, body)
			}
			up := <-seen
			if up.URL.RawQuery != c.query || up.Header.Get("X-Mine") != "1" || strings.Contains(fmt.Sprint(up.Header, up.URL), "sk-ann") {
				t.Errorf("%s with %q: the upstream sees %v with %v", c.path, c.headers, up.URL, up.Header)
			}
			if own := up.Header.Get("Authorization"); len(c.headers) > 2 && own != "Bearer own" {
				t.Errorf("the upstream sees Authorization %q, want the client's own", own)
			}
		}
		// A browser first sends a preflight to the same URL, including the key.
		r.do("OPTIONS", "/v1/models?key=sk-ann&a=1", "", "Origin", "http://page", "Access-Control-Request-Method", "GET")
		if up := <-seen; up.URL.RawQuery != "a=1" {
			t.Errorf("of a preflight the upstream sees %v", up.URL)
		}
	})
}

func TestAnonymousDenied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys := keyFile(t)
		for name, policy := range map[string]string{
			"everywhere": `
identities: {keys: {file: %q}, anonymous: deny}
limits: {}
routes: {all: {path: /, kind: openai, upstreams: ["http://up"]}}
`, "by a tier": `
identities: {keys: {file: %q}, anonymous: allow}
limits: {user: {key: identity.id, tiers: {anonymous: deny, default: 9/h}}}
routes: {all: {path: /, kind: openai, upstreams: ["http://up"], limits: [user]}}
`, "by a condition": `
identities: {keys: {file: %q}, anonymous: allow}
limits: {user: {limit: deny, when: identity.anonymous && model == "expensive"}}
routes: {all: {path: /, kind: openai, upstreams: ["http://up"], limits: [user]}}
`,
		} {
			r := newFixture(t, fmt.Sprintf(policy, keys), hosts{"up": http.HandlerFunc(hello)})
			const call = `{"model":"expensive","messages":[]}`
			res, body := r.do("POST", "/v1/chat/completions", call)
			if res.StatusCode != http.StatusUnauthorized || res.Header.Get("WWW-Authenticate") != `Bearer realm="noria"` ||
				!strings.Contains(body, "expected an API key as Authorization: Bearer KEY") {
				t.Errorf("%s: an anonymous caller gets %d with %v: %s", name, res.StatusCode, res.Header, body)
			}
			if res, body := r.do("POST", "/v1/chat/completions", call, "Api-Key", "sk-ann"); res.StatusCode != http.StatusOK {
				t.Errorf("%s: ann gets %d: %s", name, res.StatusCode, body)
			}
		}
	})
}

// Equal IDs from an API key and from a token or proxy have separate limits, unless shared_ids is set.
func TestEqualIDs(t *testing.T) {
	secret := []byte("0123456789abcdef0123456789abcdef")
	keySet := filepath.Join(t.TempDir(), "jwks.json")
	text := fmt.Sprintf(`{"keys":[{"kty":"oct","alg":"HS256","kid":"1","k":%q}]}`, base64.RawURLEncoding.EncodeToString(secret))
	if err := os.WriteFile(keySet, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, shared := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			log := &syncBuffer{}
			r := newFixture(t, fmt.Sprintf(`
identities:
  keys: {file: %q}
  jwt: {jwks_file: %q, algorithms: HS256, audience: []}
  header: {id: X-User}
  shared_ids: %t
trusted_proxies: [192.0.2.0/24]
limits:
  user: {key: identity.id, limit: 1/h}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [user]}
`, keyFile(t), keySet, shared), hosts{"up": http.HandlerFunc(hello)}, withAccessLog(log))
			unsigned := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": "ann", "exp": time.Now().Add(time.Hour).Unix()})
			unsigned.Header["kid"] = "1"
			token, err := unsigned.SignedString(secret)
			if err != nil {
				t.Fatal(err)
			}
			ofToken := http.StatusOK
			if shared {
				ofToken = http.StatusTooManyRequests
			}
			for _, c := range []struct {
				header, value string
				want          int
			}{
				{"X-Api-Key", "sk-ann", http.StatusOK},
				{"X-Api-Key", "sk-ann", http.StatusTooManyRequests},
				{"Authorization", "Bearer " + token, ofToken},
				{"Authorization", "Bearer " + token, http.StatusTooManyRequests},
				{"X-User", "ann", http.StatusTooManyRequests}, // the ann of the token
			} {
				if res, body := r.do("GET", "/", "", c.header, c.value); res.StatusCode != c.want {
					t.Errorf("shared_ids %t: ann by %s gets %d, want %d: %s", shared, c.header, res.StatusCode, c.want, body)
				}
			}
			for i, line := range accessLogLines(t, log) {
				// namesake marks a token or proxy identity whose ID an API key also has.
				if _, is := line["namesake"]; is != (!shared && i >= 2) || line["identity"] != "ann" {
					t.Errorf("shared_ids %t: request %d is logged as %v", shared, i, line)
				}
			}
		})
	}
}

func TestModelDeniedToOneTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
identities:
  header: {id: X-User, tier: X-Tier}
trusted_proxies: [192.0.2.0/24]
limits:
  large: {when: model.startsWith("large-"), tiers: {free: deny, pro: unlimited}}
routes:
  all: {path: /, kind: anthropic, upstreams: ["http://up"], limits: [large]}
`, hosts{"up": http.HandlerFunc(hello)})
		for _, c := range []struct {
			tier, model string
			want        int
		}{{"free", "large-1", http.StatusForbidden}, {"free", "small-1", http.StatusOK}, {"pro", "large-1", http.StatusOK}} {
			res, body := r.do("POST", "/v1/messages", `{"model":"`+c.model+`","max_tokens":1,"messages":[]}`,
				"X-User", "ann", "X-Tier", c.tier)
			if res.StatusCode != c.want || c.want != http.StatusOK && !strings.Contains(body, "permission_error") {
				t.Errorf("%s gets %d for %s, want %d: %s", c.tier, res.StatusCode, c.model, c.want, body)
			}
		}
	})
}

// The client's address comes only from the header that the policy names.
func TestClientHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
trusted_proxies: [192.0.2.0/24]
client_header: CF-Connecting-IP
limits: {ip: {key: client.ip, limit: quota 1}}
routes: {all: {path: /, upstreams: ["http://up"], limits: [ip]}}
`, hosts{"up": http.HandlerFunc(hello)})
		for i, want := range []int{http.StatusOK, http.StatusOK, http.StatusTooManyRequests} {
			res, _ := r.do("GET", "/", "", "CF-Connecting-IP", fmt.Sprintf("203.0.113.%d", i%2),
				"X-Forwarded-For", fmt.Sprintf("203.0.113.%d", 9-i))
			if res.StatusCode != want {
				t.Errorf("request %d gets %d, want %d", i, res.StatusCode, want)
			}
		}
	})
}
