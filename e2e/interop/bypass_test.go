package interop

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
	"github.com/noriahq/noria/e2e/internal/bypass"
)

// No generated request reaches a guarded handler of a real application unidentified or uncharged.
func TestNoRequestBypassesLimits(t *testing.T) {
	testtier.Long(t)
	reference, err := os.ReadFile("../../docs/reference/security.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, start := range map[string]func(t *testing.T, addr string){
		"Express": startGuardedExpress, "Django": startGuardedDjango, "nginx": startGuardedNginx,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app, tap := harness.FreeAddr(t), new(bypass.Tap)
			start(t, app)
			gateway, auth := startGuard(t, "http://"+relay(t, app, tap)), startGuard(t, "")
			for entry, front := range map[string]bypass.Front{
				"gateway":  bypass.Gateway(dialer(gateway.Addr.HTTP), tap),
				"/v1/auth": bypass.Subrequests(dialer(auth.Addr.API), dialer(app), bypass.Site{}),
			} {
				search := bypass.Search{Front: front, Seed: 2, Requests: 20_000, Reference: string(reference)}
				counts, err := search.Run(t.Context())
				if err != nil {
					t.Errorf("%s: %v", entry, err)
				}
				t.Log(entry, counts)
			}
		})
	}
}

func startGuardedExpress(t *testing.T, addr string) {
	t.Helper()
	n := findNode(t)
	_, port, _ := strings.Cut(addr, ":")
	launch(t, ".", nil, addr, n.program, "guarded.cjs", n.dir, port)
}

func startGuardedDjango(t *testing.T, addr string) {
	t.Helper()
	python, packages := findDjango(t)
	launch(t, ".", []string{"PYTHONPATH=" + packages}, addr, python, "guarded.py", addr)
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
		"location / { return 200 public; }\n"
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

// startGuard starts a node with bypass.Site.
func startGuard(t *testing.T, upstream string) *harness.Node {
	t.Helper()
	dir := t.TempDir()
	keys, policy := filepath.Join(dir, "keys.yaml"), filepath.Join(dir, "noria.yaml")
	write(t, keys, bypass.KeyFile())
	write(t, policy, bypass.Site{}.Text(keys, upstream))
	return harness.Start(t, 1, harness.Options{Args: []string{"--config", policy}}).Alive()[0]
}

// dialer resets its connections on Close, so that thousands of them leave no ports waiting.
func dialer(addr string) bypass.Dialer {
	return func(ctx context.Context) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		return c, c.(*net.TCPConn).SetLinger(0)
	}
}

// relay returns an address that leads to app through tap.
func relay(t *testing.T, app string, tap *bypass.Tap) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := dialer(app)(t.Context())
		if err != nil {
			return // the gateway reports it
		}
		out = tap.Wrap(out)
		go func() {
			defer out.Close()
			_, _ = io.Copy(out, in)
		}()
		_, _ = io.Copy(in, out)
	}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go forward(in)
		}
	}()
	return l.Addr().String()
}
