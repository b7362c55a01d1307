package metrics_test

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/internal/testkit/grpctest"
)

// callHealth checks the health of an unknown service.
func callHealth(t *testing.T, s *grpc.Server) {
	t.Helper()
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	conn := grpctest.Dial(t, s)
	_, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: "none"})
	if err == nil {
		t.Fatal("a service that is not there is healthy")
	}
}
