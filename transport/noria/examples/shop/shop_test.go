package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/go-chi/chi/v5"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// shops are two instances with one database. Requests alternate between them.
type shops struct {
	*testing.T
	db        *database
	instances []http.Handler
	sent      int
}

func startShops(t *testing.T) *shops {
	s := &shops{T: t, db: newDatabase()}
	for _, fleet := range noriatest.StartN(t, 2) {
		handler, err := newShop(chi.NewRouter(), fleet, s.db, "secret")
		if err != nil {
			t.Fatal(err)
		}
		s.instances = append(s.instances, handler)
	}
	return s
}

// expect sends a request such as "GET /orders", and looks for text in the response's headers and body.
func (s *shops) expect(customer, request string, status int, text string) {
	s.Helper()
	method, target, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
	r.Header.Set("X-Customer", customer)
	r.Header.Set("Authorization", "Bearer secret")
	s.sent++
	s.instances[s.sent%2].ServeHTTP(w, r)
	var got strings.Builder
	_ = w.Header().Write(&got)
	if got.WriteString(w.Body.String()); w.Code != status || !strings.Contains(got.String(), text) {
		s.Errorf("%s as %q: want %d with %q, got %d\n%s", request, customer, status, text, w.Code, &got)
	}
}

func TestRouteLimitCostsThePlanNothing(t *testing.T) {
	s := startShops(t)
	s.expect("ann", "GET /search/tea", 200, "")
	s.expect("ann", "GET /search/a%2Fb", 200, "X-Ratelimit-Shadow: stricter-search")
	for range 8 {
		s.expect("ann", "GET /search/tea", 429, `"rule":"search"`)
	}
	s.expect("", "GET /support/plan/ann", 200, `"remaining":18`)
	s.expect("", "GET /orders", 401, `"error"`)
	s.expect("", "GET /unknown", 401, `"error"`)
	s.expect("", "GET /healthz", 200, "")
}

// The routes' middlewares act as one: a shared rule has one bucket, is charged once per request, and is no conflict.
func TestRoutesShareRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := noriatest.Start(t)
		s := &shops{T: t, db: newDatabase()}
		handler, err := newShop(chi.NewRouter(), fleet, s.db, "secret")
		if err != nil {
			t.Fatal(err)
		}
		s.instances = []http.Handler{handler, handler}
		s.db.plans.Store("ann", "quota 15")
		for range 5 {
			s.expect("ann", "GET /orders", 200, "")
			s.expect("ann", "GET /search/tea", 200, "")
			s.expect("ann", "GET /export", 200, "")
			time.Sleep(time.Minute) // refills the rule search, and is long enough to report a conflict
		}
		s.expect("ann", "GET /orders", 429, `"rule":"plan"`)
		s.expect("", "GET /support/rows/ann", 200, `"remaining":995`)
		if problems := fleet.Health().Problems; len(problems) > 0 {
			t.Errorf("health: %q", problems)
		}
	})
}

func TestInventedCustomersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startShops(t)
		s.instances[1] = s.instances[0] // so that no tokens are leased to the other one
		for i := range 1000 {
			s.expect(strconv.Itoa(i), "GET /orders", 200, "")
		}
		s.expect("another", "GET /orders", 429, `"rule":"address"`)
	})
}

func TestExports(t *testing.T) {
	s := startShops(t)
	s.db.export = func(context.Context) { s.expect("ann", "GET /export", 429, `"rule":"exports"`) }
	s.expect("ann", "GET /export?rows=900", 200, "")
	s.db.export = func(context.Context) {}
	s.expect("ann", "GET /export?rows=101", 429, `"rule":"rows"`)
	s.expect("ann", "GET /export?rows=100", 200, "")
}

func TestPlansAndSupport(t *testing.T) {
	s := startShops(t)
	s.db.plans.Store("ann", "1/h")
	s.expect("ann", "GET /orders", 200, "")
	s.expect("ann", "GET /orders", 429, "")
	s.db.plans.Store("ann", "100/h")
	s.expect("", "GET /support/plan/ann", 200, `"limit":"100/h","remaining":99`)
	s.db.plans.Store("ann", noria.Unlimited)
	s.expect("", "PUT /support/plan/ann", 200, `"blocked":true`)
	s.expect("ann", "GET /orders", 429, "")
	s.expect("", "DELETE /support/plan/ann", 200, `"blocked":false`)
	s.expect("ann", "GET /orders", 200, "")
}

// serve returns the address of the first instance.
func (s *shops) serve() string {
	server := httptest.NewUnstartedServer(nil)
	server.Config = newServer(s.instances[0])
	server.Start()
	s.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestGRPCClient(t *testing.T) {
	s := startShops(t)
	s.db.plans.Store("ann", "1/h")
	conn, err := grpc.NewClient(s.serve(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, c := range []struct {
		customer string
		code     codes.Code
		details  int
	}{{"ann", codes.OK, 0}, {"ann", codes.ResourceExhausted, 2}, {"", codes.Unauthenticated, 0}} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), "x-customer", c.customer)
		_, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
		if got := status.Convert(err); got.Code() != c.code || len(got.Details()) != c.details {
			t.Errorf("%q: %v with %v, want %v with %d details", c.customer, err, got.Details(), c.code, c.details)
		}
	}
}

func TestConnectClients(t *testing.T) {
	s := startShops(t)
	base, h2c := "http://"+s.serve(), &http.Transport{Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	defer h2c.CloseIdleConnections()
	for customer, option := range map[string]connect.ClientOption{
		"proto": connect.WithClientOptions(), "json": connect.WithProtoJSON(), "grpc": connect.WithGRPC(), "web": connect.WithGRPCWeb(),
		"get": connect.WithClientOptions(connect.WithHTTPGet(), connect.WithIdempotency(connect.IdempotencyNoSideEffects)),
	} {
		s.db.plans.Store(customer, "2/h")
		client := func(method string) *connect.Client[emptypb.Empty, emptypb.Empty] {
			return connect.NewClient[emptypb.Empty, emptypb.Empty](&http.Client{Transport: h2c}, base+"/shop.Orders/"+method, option)
		}
		request := func() *connect.Request[emptypb.Empty] {
			r := connect.NewRequest(new(emptypb.Empty))
			r.Header().Set("X-Customer", customer)
			return r
		}
		for _, isAllowed := range []bool{true, false} {
			_, unaryErr := client("Get").CallUnary(t.Context(), request())
			stream, err := client("Watch").CallServerStream(t.Context(), request())
			if err != nil {
				t.Fatal(err)
			}
			for stream.Receive() {
			}
			for _, err := range []error{unaryErr, stream.Err()} {
				if isAllowed && err != nil || !isAllowed && !isRetryableDenial(err) {
					t.Errorf("%s, allowed: %t: %v", customer, isAllowed, err)
				}
			}
			_ = stream.Close()
		}
	}
}

func isRetryableDenial(err error) bool {
	e, ok := errors.AsType[*connect.Error](err)
	if !ok || e.Code() != connect.CodeResourceExhausted || len(e.Details()) != 2 {
		return false
	}
	detail, _ := e.Details()[1].Value()
	retry, _ := detail.(*errdetails.RetryInfo)
	return retry.GetRetryDelay().AsDuration() > 0
}
