package shed

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/internal/testkit/grpctest"
)

// An idle gate measures no load, so it would never shed the calls of a gRPC-only server.
func TestGRPCCallWakesIdleGate(t *testing.T) {
	g := NewGate(Config{})
	s := grpc.NewServer(Options(g, func(string) Kind { return Kind{} })...)
	healthpb.RegisterHealthServer(s, health.NewServer())
	g.idle.Store(true)
	if _, err := healthpb.NewHealthClient(grpctest.Dial(t, s)).Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
		t.Fatal(err)
	}
	if g.idle.Load() || len(g.wake) == 0 {
		t.Error("the gate is still idle after a call")
	}
}
