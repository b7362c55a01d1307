package interop

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/bypass"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A guardedApp is a real server with the handlers and endpoints that package bypass describes.
type guardedApp struct {
	name   string
	start  func(t *testing.T, addr string)
	habits []reading // what the searches need this application for
}

// A reading is a request, and the X-Endpoint header that an application reports for it.
type reading struct{ method, target, header, body, want string }

func guardedApps() []guardedApp {
	return []guardedApp{
		{"Express", startGuardedExpress, []reading{
			{method: "GET", target: "/SHOP/", want: "GET /shop"},
			{method: "POST", target: "/shop", header: "X-HTTP-Method-Override: DELETE", want: "DELETE /shop"},
			{method: "POST", target: "/shop?_method=DELETE", want: "DELETE /shop"},
		}},
		{"Django", startGuardedDjango, []reading{{method: "get", target: "/shop%2Forders", want: "GET /shop/orders"}}},
		{"nginx", startGuardedNginx, []reading{{method: "GET", target: "/docs/..//shop", want: "GET /shop"}}},
		{"gunicorn", startGuardedGunicorn, []reading{
			{method: "GET", target: "/x/shop", header: "SCRIPT_NAME: /x", want: "GET /shop"},
		}},
		{"Node", startGuardedNode, []reading{{method: "GET", target: "//x/shop", want: "GET /shop"}}},
		{"Sinatra", startGuardedSinatra, []reading{
			{method: "POST", target: "/shop", header: "X-HTTP-Method-Override: DELETE", want: "DELETE /shop"},
			{method: "POST", target: "/shop", header: "Content-Type: application/x-www-form-urlencoded", body: "_method=PUT", want: "PUT /shop"},
		}},
	}
}

// forEachGuardedApp starts each application in a parallel subtest.
func forEachGuardedApp(t *testing.T, test func(t *testing.T, app guardedApp, addr string)) {
	t.Helper()
	for _, app := range guardedApps() {
		t.Run(app.name, func(t *testing.T) {
			t.Parallel()
			addr := harness.FreeAddr(t)
			app.start(t, addr)
			test(t, app, addr)
		})
	}
}

// Without Noria, each application reports its endpoints and has its habits. Otherwise a search
// that finds nothing would prove nothing.
func TestGuardedAppsHaveTheirHabits(t *testing.T) {
	testtier.Long(t)
	common := []reading{
		{method: "GET", target: "/x/shop"},
		{method: "GET", target: "/shop/x"},
		{method: "GET", target: "/members/a%20%25z?id=7", want: "GET /members/{id} a%20%25z"},
	}
	for _, pattern := range bypass.Endpoints() {
		value := ""
		if strings.Contains(pattern, "{id}") {
			value = " 7"
		}
		for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"} {
			common = append(common, reading{method: method, target: strings.Replace(pattern, "{id}", "7", 1), want: method + " " + pattern + value})
		}
	}
	forEachGuardedApp(t, func(t *testing.T, app guardedApp, addr string) {
		for _, r := range append(app.habits, common...) {
			if got := r.send(t, addr); got != r.want {
				t.Errorf("%s %s with %q and the body %q reached %q, want %q", r.method, r.target, r.header, r.body, got, r.want)
			}
		}
	})
}

// send writes the request as it is spelled, and returns the response's X-Endpoint header.
func (r reading) send(t *testing.T, addr string) string {
	t.Helper()
	request := bypass.Request{
		Method: r.method, Target: r.target, Host: "www.test", Headers: []string{fmt.Sprint("Content-Length: ", len(r.body))}, Body: r.body,
	}
	if r.header != "" {
		request.Headers = append(request.Headers, r.header)
	}
	conn, err := dialer(addr)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(hangTimeout)) // writing fails too if the connection is closed
	if _, err := io.WriteString(conn, request.String()); err != nil {
		t.Fatal(err)
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: r.method})
	if err != nil {
		t.Fatalf("%q: %v", request, err)
	}
	defer res.Body.Close()
	return res.Header.Get("X-Endpoint")
}

// withEndpoints adds the variable from which the applications read bypass.Endpoints.
func withEndpoints(env ...string) []string {
	return append(env, "ENDPOINTS="+strings.Join(bypass.Endpoints(), " "))
}

func startGuardedExpress(t *testing.T, addr string) {
	t.Helper()
	n := findNode(t)
	_, port, _ := strings.Cut(addr, ":")
	launch(t, ".", withEndpoints(), addr, n.program, "guarded.cjs", n.dir, port)
}

func startGuardedNode(t *testing.T, addr string) {
	t.Helper()
	_, port, _ := strings.Cut(addr, ":")
	launch(t, ".", withEndpoints(), addr, findNode(t).program, "guarded_plain.cjs", port)
}

func startGuardedDjango(t *testing.T, addr string) {
	t.Helper()
	python, packages := findDjango(t)
	launch(t, ".", withEndpoints("PYTHONPATH="+packages), addr, python, "guarded.py", addr)
}

// startGuardedGunicorn serves the Django application with gunicorn's defaults. It only turns off
// what would write to the home directory or the checkout.
func startGuardedGunicorn(t *testing.T, addr string) {
	t.Helper()
	const list = "requirements-gunicorn.txt"
	python, django := findDjango(t)
	gunicorn := install(t, "gunicorn", []string{list}, func(pkgDir string) {
		runWithin(t, installTimeout, python, pipInstall(pkgDir, list)...)
	})
	env := withEndpoints("PYTHONPATH=" + django + string(os.PathListSeparator) + gunicorn)
	launch(t, ".", env, addr, python, "-B", "-m", "gunicorn", "--no-control-socket", "--bind", addr, "guarded:application")
}

func startGuardedSinatra(t *testing.T, addr string) {
	t.Helper()
	ruby := find(t, "ruby")
	if out, err := exec.CommandContext(t.Context(), ruby, "-e", `require "sinatra/base"; require "puma"`).CombinedOutput(); err != nil {
		testtier.Missing(t, "Sinatra or Puma is not installed: install the Debian packages ruby-sinatra and puma; CI has them\n%s", out)
	}
	host, port, _ := strings.Cut(addr, ":")
	launch(t, ".", withEndpoints(), addr, ruby, "guarded.rb", "-s", "puma", "-o", host, "-p", port)
}

func startGuardedNginx(t *testing.T, addr string) {
	t.Helper()
	location := func(match, name string) string {
		return fmt.Sprintf("location %s { add_header X-Guarded %s always; return 200 secret; }\n", match, name)
	}
	site := location(`~ ^/private(/|$)`, "private") + location(`~ ^/strict(/|$)`, "strict") +
		location(`~ ^/api/admin(/|$)`, "admin") + location(`~ ^/users/spent(/|$)`, "spent") + location(`~ ^/tenants/b(/|$)`, "tenant") +
		location(`~ ^/orgs/[^/]+/report(/|$)`, "report") + location(`~ ^/shops/[^/]+/items/spent(/|$)`, "item") +
		"location = /export { add_header X-Guarded export; alias secret.txt; }\n" + // files are served for GET and HEAD
		nginxEndpoints() + "location / { return 200 public; }\n"
	dir := t.TempDir()
	write(t, filepath.Join(dir, "secret.txt"), "secret")
	write(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(`daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {}
http {
access_log off; client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
server { listen %[1]s default_server; %[2]s }
server { listen %[1]s; server_name admin.test; %[2]s %[3]s }
}`, addr, site, location("= /dashboard", "host")))
	launch(t, dir, nil, addr, find(t, "nginx"), "-p", dir, "-e", "stderr", "-c", "nginx.conf")
}

// nginxEndpoints returns a location for each of bypass.Endpoints. It moves the parameter into the
// query, because nginx percent-encodes a capture there.
func nginxEndpoints() string {
	var b strings.Builder
	for _, pattern := range bypass.Endpoints() {
		fmt.Fprintf(&b, `location ~ ^%[1]s$ { rewrite ^%[1]s$ /?$1?; add_header X-Endpoint "$request_method %[2]s $args"; return 200; }`+"\n",
			strings.Replace(pattern, "{id}", "([^/]+)", 1), pattern)
	}
	return b.String()
}
