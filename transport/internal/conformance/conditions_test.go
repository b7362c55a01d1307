package conformance

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
)

// policyHandlers returns a constructor for each handler that applies the policy text. Admitted requests
// get 200, or 502 from the gateway, which has no upstream.
func policyHandlers(text string) map[string]func(context.Context, *cluster.Node, *slog.Logger) (http.Handler, error) {
	parse := func() *policy.Policy { return must(policy.Parse("n.yaml", []byte(text), nil)) } // a policy warns only once
	return map[string]func(context.Context, *cluster.Node, *slog.Logger) (http.Handler, error){
		"gateway": func(_ context.Context, n *cluster.Node, log *slog.Logger) (http.Handler, error) {
			dial := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
			return gateway.New(gateway.Config{Policy: parse(), Limiter: n, Logger: log, Dial: dial})
		},
		"auth": func(_ context.Context, n *cluster.Node, log *slog.Logger) (http.Handler, error) {
			h, err := auth.New(auth.Config{Policy: parse(), Limiter: n, Logger: log})
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				sub := httptest.NewRequestWithContext(r.Context(), http.MethodGet, auth.Path+"web?user=proxy", nil)
				sub.Header = r.Header
				sub.Header.Set("X-Forwarded-Uri", r.RequestURI)
				h.ServeHTTP(w, sub)
			}), err
		},
		"middleware": func(ctx context.Context, n *cluster.Node, log *slog.Logger) (http.Handler, error) {
			r, err := rules.OpenBytes(ctx, loggingFleet{n, n, log}, "n.yaml", []byte(text))
			if err != nil {
				return nil, err
			}
			limit, err := middleware.HTTP(middleware.Config{Checker: n}, r.StrictLimits)
			if err != nil {
				return nil, err
			}
			return limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})), nil
		},
	}
}

// A loggingFleet gives a node the methods of a Fleet that package rules uses.
type loggingFleet struct {
	middleware.Checker
	node *cluster.Node
	log  *slog.Logger
}

func (f loggingFleet) Node() *cluster.Node  { return f.node }
func (f loggingFleet) Logger() *slog.Logger { return f.log }

type syncLog struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (l *syncLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *syncLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// A failing condition is logged once.
func TestKeysAndConditionsAgreeAcrossHandlers(t *testing.T) {
	const text = `
trusted_proxies: [192.0.2.1]
limits:
  user:    {key: query.user, limit: 1/h, when: 'segment[1] == "query"'}
  session: {key: cookie.s, limit: 1/h, when: 'segment[1] == "cookie"'}
  tenant:  {key: segment.2, limit: 1/h, when: 'segment[1] == "tenant"'}
  plan:    {limit: 1/h, when: 'header["X-Plan"] == "free"'}
  network: {key: client.ip, limit: 1/h, when: 'cidr("2001:db8::/127").containsIP(client.ip)'}
  large:   {limit: 1/h, when: 'path == "/list" && timestamp(query["from"]).getFullYear() < 2020'}
routes:
  web: {upstreams: "http://up", retries: 0, limits: [user, session, tenant, plan, network, large]}`
	long := strings.Repeat("%ff", 5000)
	steps := []struct{ target, header, deniedBy string }{
		{"/query?user=ann", "", ""},
		{"/query?user=bob", "", ""},
		{"//query/?%75ser=%61nn&user=ann", "", "user"},
		{"/query//x/../?user=ann", "", "user"},
		{"/query?user=" + long, "", ""},
		{"/query?user=" + long, "", "user"},
		{"/query", "", ""},
		{"/query?user=a&user=b", "", "user"},
		{"/cookie", "Cookie: s=hunter2", ""},
		{"/cookie", "Cookie: s=\xff", ""},
		{"/cookie", `Cookie: a=b; s="hunter%32"`, "session"},
		{"/tenant/a/1", "", ""},
		{"/tenant/%ff", "", ""},
		{"/tenant//%61/b/%2e%2e/2", "", "tenant"},
		{"/", "X-Plan: free", ""},
		{"/", "X-Plan: free", "plan"},
		{"/", "X-Forwarded-For: 2001:db8::1", ""},
		{"/", "X-Forwarded-For: 2001:db8::2", ""},
		{"/", "X-Forwarded-For: 2001:DB8:0::0", "network"},
		{"/list?from=hunter2", "", ""},
		{"/list", "", "large"},
		{"/list?from=2024-01-01T00:00:00Z", "", ""},
	}
	for name, open := range policyHandlers(text) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log syncLog
				h, err := open(t.Context(), clustertest.Start(t, "a").Node("a"), slog.New(slog.NewTextHandler(&log, nil)))
				if err != nil {
					t.Fatal(err)
				}
				for _, s := range steps {
					r, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, s.target, nil), httptest.NewRecorder()
					if name, value, ok := strings.Cut(s.header, ": "); ok {
						r.Header.Set(name, value)
					}
					h.ServeHTTP(w, r)
					got, admitted := fmt.Sprint(w.Code, " ",
						w.Header().Get("X-Ratelimit-Type")), w.Code == http.StatusOK || w.Code == http.StatusBadGateway
					if s.deniedBy == "" && !admitted || s.deniedBy != "" && got != "429 "+s.deniedBy {
						t.Errorf("%.50s with %q gets %s, want a denial by %q", s.target, s.header, got, s.deniedBy)
					}
				}
				if got := log.String(); strings.Count(got, "condition of limit large") != 1 || strings.Contains(got, "hunter2") {
					t.Errorf("the log is\n%s\nwant one warning of the limit large, without the value", got)
				}
			})
		})
	}
}
