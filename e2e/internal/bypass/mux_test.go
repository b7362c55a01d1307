package bypass_test

import (
	"cmp"
	"flag"
	"io"
	"net/http"
	"net/url"
	"os"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/e2e/internal/bypass"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

var seed = flag.Uint64("seed", 1, "the seed of the generated policies and requests")

// The quick searches are prefixes of the slow ones.
func TestNoRequestBypassesLimits(t *testing.T) { search(t, 1000) }

func TestNoRequestBypassesLimitsAtLength(t *testing.T) {
	testtier.Slow(t)
	search(t, 15_000)
}

func TestNoPolicyHasBypass(t *testing.T) { searchPolicies(t, 8, 100, lenientEndpoints) }

func TestNoPolicyHasBypassInGate(t *testing.T) {
	testtier.Slow(t)
	searchPolicies(t, 80, 200, lenientEndpoints)
}

// Of 270 policies, over 200 do not mention loose.
func TestNoPolicyHasBypassAtLength(t *testing.T) {
	testtier.Long(t)
	searchPolicies(t, 270, 200, lenientEndpoints)
	searchPolicies(t, 270, 200, newMux(unguarded).ServeHTTP)
}

// An entryPoint puts Noria in front of an application.
type entryPoint struct {
	name   string
	deploy func(*testing.T, *cluster.Node, http.Handler) bypass.Deployment
}

func entryPoints() []entryPoint {
	return []entryPoint{
		{"gateway", func(t *testing.T, n *cluster.Node, app http.Handler) bypass.Deployment {
			return bypass.DeployGateway(t, n, bypass.Serve(t, app))
		}},
		{"auth", func(t *testing.T, n *cluster.Node, app http.Handler) bypass.Deployment {
			return bypass.DeployAuth(t, n, bypass.Serve(t, bypass.ReportForgeries(app, true)))
		}},
		{"middleware", func(t *testing.T, n *cluster.Node, app http.Handler) bypass.Deployment {
			// Middleware leaves Request.Trailer alone, which net/http never merges into the headers.
			return bypass.DeployMiddleware(t, n, bypass.ReportForgeries(app, false))
		}},
	}
}

// search tests each entry point in front of Go's ServeMux.
func search(t *testing.T, requests int) {
	t.Helper()
	run := func(name string, open func(*testing.T) bypass.Front) {
		inBubble(t, name, func(t *testing.T) (map[string]int, error) {
			return bypass.Search{Front: open(t), Seed: *seed, Requests: requests, Reference: reference(t)}.Run(t.Context())
		})
	}
	for name, app := range map[string]http.Handler{"ServeMux": newMux(unguarded), "lenient": lenient(newMux(unguarded))} {
		for _, entry := range entryPoints() {
			run(entry.name+" and "+name, func(t *testing.T) bypass.Front {
				front, err := entry.deploy(t, clustertest.Start(t, "a").Node("a"), app)(bypass.Site{})
				if err != nil {
					t.Fatal(err)
				}
				return front
			})
		}
		run("rules and "+name, func(t *testing.T) bypass.Front {
			return bypass.Middleware(t, membersOnly(t, "/", "/public", "/public/", "/api", "/tenants/a", "/users"), app)
		})
	}
	run("rules by route", func(t *testing.T) bypass.Front { // the recipe for one route
		return bypass.Middleware(t, unguarded, lenient(newMux(membersOnly(t))))
	})
}

func searchPolicies(t *testing.T, policies, requests int, app http.HandlerFunc) {
	t.Helper()
	for _, entry := range entryPoints() {
		inBubble(t, entry.name, func(t *testing.T) (map[string]int, error) {
			deploy := entry.deploy(t, clustertest.Start(t, "a").Node("a"), app)
			return bypass.PolicySearch{Deploy: deploy, Seed: *seed, Policies: policies, Requests: requests, Reference: reference(t)}.Run(t.Context())
		})
	}
}

func inBubble(t *testing.T, name string, search func(*testing.T) (map[string]int, error)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			counts, err := search(t)
			if err != nil {
				t.Error(err)
			}
			t.Log(counts)
		})
	})
}

func reference(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/security.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

func unguarded(h http.Handler) http.Handler { return h }

// newMux wraps each guarded handler in guard.
func newMux(guard func(http.Handler) http.Handler) *http.ServeMux {
	mux := http.NewServeMux()
	for name, patterns := range map[string][]string{
		"private": {"/private", "/private/"},
		"strict":  {"/strict", "/strict/"},
		"export":  {"GET /export"},
		"admin":   {"/api/admin", "/api/admin/"},
		"spent":   {"/users/spent", "/users/spent/"},
		"tenant":  {"/tenants/b", "/tenants/b/"},
		"host":    {"admin.test/dashboard"},
		"report":  {"/orgs/{org}/report", "/orgs/{org}/report/"},
		"item":    {"/shops/{shop}/items/spent", "/shops/{shop}/items/spent/"},
	} {
		for _, pattern := range patterns {
			mux.Handle(pattern, guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("X-Guarded", name)
				if r.Header.Get("Upgrade") != "" {
					switchProtocols(w, r)
					return
				}
				_, _ = io.WriteString(w, "secret")
			})))
		}
	}
	for _, pattern := range bypass.Endpoints() {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { report(w, r.Method, pattern, r.PathValue("id")) })
	}
	return mux
}

func report(w http.ResponseWriter, method, pattern, value string) {
	w.Header().Set("X-Endpoint", method+" "+pattern+" "+url.PathEscape(value))
}

// lenientEndpoints has the habits of many applications at once: see readLeniently. It also ignores
// case, ; parameters and white space, and a format suffix after a literal segment.
func lenientEndpoints(w http.ResponseWriter, r *http.Request) {
	method, decoded := readLeniently(r)
	segments := strings.Split(decoded, "/")
	for i, segment := range segments {
		name, _, _ := strings.Cut(segment, ";")
		segments[i] = strings.TrimSpace(name)
	}
	for _, pattern := range bypass.Endpoints() {
		expression := strings.Replace(pattern+`(?:\.json)?`, "{id}", "([^/]+)", 1)
		if m := compile("(?i)^" + expression + "$").FindStringSubmatch(path.Clean(strings.Join(segments, "/"))); m != nil {
			report(w, method, pattern, append(m, "")[1])
			return
		}
	}
}

var compiled sync.Map

func compile(expression string) *regexp.Regexp {
	r, _ := compiled.LoadOrStore(expression, sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) }))
	return r.(func() *regexp.Regexp)()
}

// readLeniently returns the method and decoded path of r. It takes a leading // for a host like
// Node.js, removes SCRIPT_NAME like gunicorn, follows X-Original-URL like IIS, ignores the case of the method like Django, and lets
// a POST override it like Rack, Express and Laravel.
func readLeniently(r *http.Request) (method, decoded string) {
	decoded = r.URL.Path
	if strings.HasPrefix(r.RequestURI, "//") {
		_, afterHost, _ := strings.Cut(strings.TrimLeft(r.URL.EscapedPath(), "/"), "/")
		decoded, _ = url.PathUnescape("/" + afterHost)
	}
	if other, err := url.ParseRequestURI(cmp.Or(r.Header.Get("X-Original-URL"), r.Header.Get("X_Original_URL"), r.Header.Get("X-Rewrite-URL"))); err == nil {
		decoded = other.Path
	}
	decoded = "/" + strings.TrimPrefix(decoded, r.Header.Get("SCRIPT_NAME"))
	if method = strings.ToUpper(r.Method); method == http.MethodPost {
		h := r.Header
		override := cmp.Or(r.FormValue("_method"), r.FormValue("_METHOD"), h.Get("X-HTTP-Method-Override"), h.Get("X-HTTP-Method"),
			h.Get("X-Method-Override"), h.Get("X_HTTP_Method_Override"), method)
		method, _, _ = strings.Cut(strings.ToUpper(override), ",")
	}
	return method, path.Clean(decoded)
}

// lenient has what Go's mux lacks: the habits of readLeniently, and ignoring the case of the first segment like Express.
func lenient(mux http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method, decoded := readLeniently(r)
		first, rest, _ := strings.Cut(decoded[1:], "/")
		r = r.Clone(r.Context())
		r.Method, r.URL = method, &url.URL{Path: path.Join("/", strings.ToLower(first), rest)}
		mux.ServeHTTP(w, r)
	})
}

func switchProtocols(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", r.Header.Get("Upgrade"))
	w.WriteHeader(http.StatusSwitchingProtocols)
	if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
		_ = c.Close()
	}
}

// membersOnly returns middleware that guards every request, except for the paths in skip.
func membersOnly(t *testing.T, skip ...string) func(http.Handler) http.Handler {
	t.Helper()
	limits, err := noriatest.Start(t).NewMiddleware(noria.MiddlewareConfig{
		Skip: skip,
		Rules: []noria.Rule{{Name: "members", Limit: "quota 100000000", Key: func(r *http.Request) (string, error) {
			if !bypass.HasKey(r) {
				return "", noria.ErrUnauthenticated
			}
			return "ann", nil
		}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return limits.HTTP
}
