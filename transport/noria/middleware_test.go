package noria_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

func headerUser(r *http.Request) (string, error) {
	if user := r.Header.Get("X-User"); user != "" {
		return user, nil
	}
	return "", fmt.Errorf("%w: X-User is missing", noria.ErrUnauthenticated)
}

func serveAs(m *noria.Middleware, user string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	r.Header.Set("X-User", user)
	m.HTTP(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
	return w
}

// HTTP and gRPC share the buckets of rules, which are charged atomically.
func TestRulesServeHTTPAndGRPC(t *testing.T) {
	m, err := noriatest.Start(t).NewMiddleware(noria.MiddlewareConfig{HideHeaders: true, Rules: []noria.Rule{
		{Name: "all", Limit: "4/hour"},
		{
			Name: "user", Limit: "1/hour", Key: headerUser, Tiers: map[string]string{"root": noria.Unlimited},
			Tier: func(r *http.Request) string { return r.Header.Get("X-User") },
		},
	}})
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(append(m.GRPC(),
		grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return s.SendMsg(new(emptypb.Empty)) }))...)
	healthpb.RegisterHealthServer(server, health.NewServer())
	conn := grpctest.Dial(t, server)
	for i, c := range []struct {
		user string
		want codes.Code
	}{{"ann", codes.OK}, {"ann", codes.ResourceExhausted}, {"", codes.Unauthenticated}, {"root", codes.OK}, {"root", codes.OK}} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), "x-user", c.user)
		if err := conn.Invoke(ctx, "/shop.Orders/List", new(emptypb.Empty), new(emptypb.Empty)); status.Code(err) != c.want {
			t.Errorf("call %d as %q: %v, want %v", i, c.user, err, c.want)
		}
	}
	if w := serveAs(m, "ann"); w.Code != http.StatusTooManyRequests || w.Header().Get("Retry-After") == "" ||
		strings.Contains(fmt.Sprint(w.Header()), "Ratelimit") {
		t.Errorf("ann gets %d %v, want 429 with Retry-After and without rate limit headers", w.Code, w.Header())
	}
	if bob, kim := serveAs(m, "bob").Code, serveAs(m, "kim").Code; bob != http.StatusOK || kim != http.StatusTooManyRequests {
		t.Errorf("the fourth and fifth caller get %d and %d, want 200 and 429", bob, kim)
	}
	if _, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("health check: %v", err)
	}
}

// A first-time caller gets what the guide says about each behavior in an outage.
func TestRulesInOutage(t *testing.T) {
	fleet := noriatest.Start(t)
	fleet.Close()
	for outage, want := range map[noria.Outage]int{noria.PerProcess: 200, noria.FailOpen: 200, noria.FailClosed: 503, noria.Share: 429} {
		m, err := fleet.NewMiddleware(noria.MiddlewareConfig{
			Rules: []noria.Rule{{Name: fmt.Sprint(outage), Limit: "10/h", Key: headerUser, OnOutage: outage}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := serveAs(m, "ann").Code; got != want {
			t.Errorf("OnOutage %v: status %d, want %d", outage, got, want)
		}
	}
}

func TestInvalidRules(t *testing.T) {
	fleet := noriatest.Start(t)
	for want, rules := range map[string][]noria.Rule{
		"0 rules":        nil,
		"name is empty":  {{Limit: "1/s"}},
		`rule "a": bad`:  {{Name: "a", Limit: "fast"}},
		"same name":      {{Name: "a", Limit: "1/s"}, {Name: "a", Limit: "1/m"}},
		"separate rules": {{Name: "a", Limit: "concurrency 2", Tiers: map[string]string{"pro": "2/s"}, Tier: tierOf}},
		"use only one":   {{Name: "a", Limit: "1/s", Tiers: map[string]string{"pro": "2/s"}, Tier: tierOf, LimitOf: planTable{}.Get}},
		"OnOutage is 9":  {{Name: "a", Limit: "1/s", OnOutage: 9}},
		"Tier and Tiers": {{Name: "a", Limit: "1/s", Tiers: map[string]string{"pro": "2/s"}}},
		`tier "pro"`:     {{Name: "a", Limit: "1/s", Tiers: map[string]string{"pro": ""}, Tier: tierOf}},
	} {
		if _, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: rules}); !errors.Is(err, noria.ErrConfig) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%v, want ErrConfig with %q", err, want)
		}
	}
}

func TestWriteRejectionUses429OnlyForExceededLimits(t *testing.T) {
	for d, want := range map[noria.Decision]string{
		{Allowed: true}:                         "200 ",
		{Banned: true, RetryAfter: time.Minute}: "429 60",
		{Degraded: true, RetryAfter: time.Hour}: "503 1",
		{}:                                      "503 1",
	} {
		w := httptest.NewRecorder()
		wrote := noria.WriteRejection(w, httptest.NewRequest(http.MethodPost, "/", nil), d)
		if got := fmt.Sprint(w.Code, " ", w.Header().Get("Retry-After")); got != want || wrote == d.Allowed {
			t.Errorf("%+v: %q and %v, want %q", d, got, wrote, want)
		}
	}
}

func TestStateDirKeepsSpend(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	c := noria.Config{Listen: "127.0.0.1:0", Label: "shop", StateDir: t.TempDir()}
	for _, want := range []bool{true, false} {
		fleet, err := noria.Start(context.Background(), c)
		if err != nil {
			t.Fatal(err)
		}
		allowed, label := fleet.NamedLimiter("trial", "quota 1").Allow(t.Context(), "ann"), fleet.Node().Status().Label
		if err := fleet.Close(); err != nil || allowed != want || label != c.Label {
			t.Fatalf("allowed is %v in cluster %q, want %v; Close: %v", allowed, label, want, err)
		}
	}
	c.Node.Label = "other"
	if _, err := noria.Start(context.Background(), c); !errors.Is(err, noria.ErrConfig) {
		t.Errorf("two labels: %v, want ErrConfig", err)
	}
}
