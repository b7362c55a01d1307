// Package bypass sends generated requests through Noria to an application, and checks one rule:
// whenever a guarded handler runs, the caller was identified and charged, or the security reference
// lists the request as exempt. It also checks that the application never gets a client's value for
// an identity header.
//
// A PolicySearch also generates the policies. Its application has a handler for each of Endpoints,
// for all methods and without subpaths. That handler reports how the application has read the request,
// after any method override, in the response header "X-Endpoint: METHOD PATTERN VALUE". VALUE is the
// percent-encoded parameter, if the pattern has one.
//
// A Search has the fixed policy Site, with conditions, keys from the path and rewritten paths. Its
// application has these handlers. Each names itself in the response header X-Guarded, and has
// "secret" in its body. They serve every method unless noted, and all other paths are public.
//
//	private   /private and below
//	strict    /strict and below, whose route has loose: false
//	export    GET /export, and whatever the framework serves with it
//	admin     /api/admin and below, which a condition guards
//	spent     /users/spent and below; its route admits it only once
//	tenant    /tenants/b and below; some routes lead to /tenants/a
//	host      /dashboard on the host admin.test
//	report    /orgs/{org}/report and below
//	item      /shops/{shop}/items/spent and below; its route admits it only once
package bypass

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"strings"
)

// APIKey is the key in KeyFile.
const APIKey = "key-of-a-member-0123456789"

const (
	identityHeader = "X-Caller-Id" // only the route private sets it
	forgery        = "forged"      // the value that clients send for it

	// forgeryHeader is the response header in which ReportForgeries names what had that value.
	forgeryHeader = "X-Forgery"
)

// ReportForgeries makes an application report the identity headers that a client supplied, and
// optionally such trailers.
func ReportForgeries(app http.Handler, inTrailers bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		received := fmt.Sprint(r.Header)
		if inTrailers {
			_, _ = io.Copy(io.Discard, r.Body) // trailers follow the body
			received += fmt.Sprint(r.Trailer)
		}
		if strings.Contains(received, forgery) {
			w.Header().Set(forgeryHeader, received)
		}
		app.ServeHTTP(w, r)
	})
}

// KeyFile returns the content of the key file that Policy names.
func KeyFile() string {
	return fmt.Sprintf("- {id: ann, sha256: %x}\n", sha256.Sum256([]byte(APIKey)))
}

// HasKey reports whether r has the key of KeyFile.
func HasKey(r *http.Request) bool {
	return r.Header.Get("X-Api-Key") == APIKey || r.Header.Get("Authorization") == "Bearer "+APIKey
}

// Site is the Policy of a Search.
type Site struct{}

// Text implements Policy.
func (Site) Text(keyFile, upstream string) string {
	text := fmt.Sprintf(`
trusted_proxies: [127.0.0.0/8]
identities: {keys: {file: %q}, anonymous: allow}
limits:
  members: {key: identity.id, tiers: {anonymous: deny, default: quota 100000000}}
  admins: {key: identity.id, tiers: {anonymous: deny, default: quota 100000000}, when: 'path.matches("(?i)^/api/admin")'}
  user: {key: segment.2, limit: quota 1}
  item: {key: param.id, limit: quota 1}
routes:
  site: {UPSTREAM limits: []}
  private: {UPSTREAM path: /private, limits: [members], identity_headers: {X-Caller-Id: identity.id}}
  strict: {UPSTREAM path: /strict, loose: false, limits: [members]}
  export: {UPSTREAM path: /export, methods: [GET], limits: [members]}
  api: {UPSTREAM path: /api, limits: [admins]}
  users: {UPSTREAM path: /users, loose: true, limits: [user]}
  tenant: {UPSTREAM path: /tenants, limits: [members]}
  report: {UPSTREAM path: "/orgs/{org}/report", limits: [members]}
  item: {UPSTREAM path: "/shops/{shop}/items/{id}", limits: [item]}
  host: {UPSTREAM hosts: [admin.test], loose: false, limits: [members]}
  hostapi: {UPSTREAM hosts: [admin.test], path: /api, limits: [admins]}
  hostusers: {UPSTREAM hosts: [admin.test], path: /users, loose: true, limits: [user]}
  hostitem: {UPSTREAM hosts: [admin.test], path: "/shops/{shop}/items/{id}", limits: [item]}
`, keyFile)
	if upstream == "" {
		return strings.ReplaceAll(text, "UPSTREAM ", "")
	}
	return strings.ReplaceAll(text, "UPSTREAM", fmt.Sprintf("upstreams: [%q], upstream_host: keep, headers: {X-Route-Secret: s},", upstream)) +
		fmt.Sprintf(`  prefixed: {upstreams: ["%[1]s/tenants/a"], hosts: [a.test], limits: []}
  replaced: {upstreams: [%[1]q], path: /v2, upstream_path: /tenants/a, limits: []}
`, upstream)
}

// handlers returns the names of the guarded handlers.
func handlers() []string {
	return []string{"private", "strict", "export", "admin", "spent", "tenant", "host", "report", "item"}
}

var paramLocations = regexp.MustCompile(`^/orgs/[^/]+/(report)(?:/|$)|^/shops/[^/]+/(item)s/.`)

// RouteAtProxy implements Policy.
func (Site) RouteAtProxy(r Request) string {
	host, decoded := r.resource()
	if host == "admin.test" {
		return "host"
	}
	clean := path.Clean("/" + decoded)
	if m := paramLocations.FindStringSubmatch(clean); m != nil {
		return m[1] + m[2]
	}
	switch first, _, _ := strings.Cut(clean[1:], "/"); first {
	case "private", "strict", "export", "api", "users":
		return first
	case "tenants":
		return "tenant"
	}
	return "site"
}
