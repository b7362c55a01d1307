package bypass

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

// A Policy guards an application.
type Policy interface {
	// Text returns the policy for the application at the URL upstream. With "", it is for /v1/auth and middleware.
	Text(keyFile, upstream string) string

	// RouteAtProxy returns the route that a proxy like nginx names in its subrequest: it selects a location
	// by the decoded and resolved path, and then forwards the request as it was sent. With "", it responds 404.
	RouteAtProxy(Request) string
}

// anyUpstream is for gateways that dial the application themselves.
const anyUpstream = "http://127.0.0.1"

// A Deployment puts a policy in front of an application, in place of the previous one.
type Deployment func(Policy) (Front, error)

// DeployGateway returns a gateway in this process.
func DeployGateway(t testing.TB, n *cluster.Node, app Dialer) Deployment {
	t.Helper()
	parse, tap := parser(t, anyUpstream), new(Tap)
	g, err := gateway.New(gateway.Config{
		Policy: must(t)(parse(Site{})), Limiter: n, Node: n,
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			c, err := app(ctx)
			if err != nil {
				return nil, err
			}
			return tap.Wrap(c), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	front := Gateway(Serve(t, g), tap)
	return func(p Policy) (Front, error) {
		parsed, err := parse(p)
		if err != nil {
			return nil, err
		}
		return front, g.Use(parsed)
	}
}

// DeployAuth returns a proxy that checks requests at a /v1/auth in this process.
func DeployAuth(t testing.TB, n *cluster.Node, app Dialer) Deployment {
	t.Helper()
	parse := parser(t, "")
	h, err := auth.New(auth.Config{Limiter: n})
	if err != nil {
		t.Fatal(err)
	}
	noria := Serve(t, h)
	return func(p Policy) (Front, error) {
		parsed, err := parse(p)
		if err != nil {
			return nil, err
		}
		use, err := h.Prepare(parsed)
		if err != nil {
			return nil, err
		}
		use()
		return Subrequests(noria, app, p), nil
	}
}

// DeployMiddleware returns app with policy middleware.
func DeployMiddleware(t testing.TB, n *cluster.Node, app http.Handler) Deployment {
	t.Helper()
	text := policyText(t, "")
	var current atomic.Pointer[rules.Rules]
	limit, err := middleware.HTTP(middleware.Config{Checker: n}, func(r *http.Request) ([]middleware.Met, error) {
		return current.Load().StrictLimits(r)
	})
	if err != nil {
		t.Fatal(err)
	}
	front := Middleware(t, limit, app)
	return func(p Policy) (Front, error) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel() // the key file does not change
		r, err := rules.OpenBytes(ctx, quietFleet{n, n}, "noria.yaml", text(p))
		if err != nil {
			return nil, err
		}
		current.Store(r)
		return front, nil
	}
}

// A quietFleet discards the warnings about generated policies.
type quietFleet struct {
	middleware.Checker
	node *cluster.Node
}

func (f quietFleet) Node() *cluster.Node { return f.node }
func (quietFleet) Logger() *slog.Logger  { return slog.New(slog.DiscardHandler) }

// parser returns a function that parses policies for upstream.
func parser(t testing.TB, upstream string) func(Policy) (*policy.Policy, error) {
	t.Helper()
	text := policyText(t, upstream)
	return func(p Policy) (*policy.Policy, error) { return policy.Parse("noria.yaml", text(p), nil) }
}

// policyText writes the key file, and returns a function that formats policies for upstream.
func policyText(t testing.TB, upstream string) func(Policy) []byte {
	t.Helper()
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(keys, []byte(KeyFile()), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(p Policy) []byte { return []byte(p.Text(keys, upstream)) }
}

func must(t testing.TB) func(*policy.Policy, error) *policy.Policy {
	return func(p *policy.Policy, err error) *policy.Policy {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
}

// Serve runs h in memory until the test ends, with clients that seem to be on this machine.
func Serve(t testing.TB, h http.Handler) Dialer {
	t.Helper()
	l := bufconn.Listen(4 << 10)
	s := &http.Server{ReadHeaderTimeout: hangTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.RemoteAddr = "127.0.0.1:4711"
		h.ServeHTTP(w, r)
	})}
	go func() { _ = s.Serve(l) }() // it returns when s is closed
	t.Cleanup(func() { _ = s.Close() })
	return l.DialContext
}
