package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/admit/capability"
)

const healthPollInterval = time.Second

// health implements grpc.health.v1. The node and all its services have one status: SERVING if the node is ready and
// not stopping.
type health struct {
	healthpb.UnimplementedHealthServer
	limiter  capability.Limiter
	stopping <-chan struct{}
	services func() map[string]grpc.ServiceInfo
	names    []string // further services
}

func (h *health) servingStatus() healthpb.HealthCheckResponse_ServingStatus {
	select {
	case <-h.stopping:
		return healthpb.HealthCheckResponse_NOT_SERVING
	default:
	}
	if h.limiter.Status().Ready {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

// hasService reports whether the server has the service; "" is the server itself.
func (h *health) hasService(service string) bool {
	if service == "" || slices.Contains(h.names, service) {
		return true
	}
	_, ok := h.services()[service]
	return ok
}

// Check implements healthpb.HealthServer.
func (h *health) Check(_ context.Context, m *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if !h.hasService(m.GetService()) {
		return nil, status.Errorf(codes.NotFound, "unknown service %q", clipText(m.GetService()))
	}
	return &healthpb.HealthCheckResponse{Status: h.servingStatus()}, nil
}

// List implements healthpb.HealthServer.
func (h *health) List(context.Context, *healthpb.HealthListRequest) (*healthpb.HealthListResponse, error) {
	now := h.servingStatus()
	all := map[string]*healthpb.HealthCheckResponse{"": {Status: now}}
	for name := range h.services() {
		all[name] = &healthpb.HealthCheckResponse{Status: now}
	}
	for _, name := range h.names {
		all[name] = &healthpb.HealthCheckResponse{Status: now}
	}
	return &healthpb.HealthListResponse{Statuses: all}, nil
}

// Watch implements healthpb.HealthServer. It ends when the server stops.
func (h *health) Watch(m *healthpb.HealthCheckRequest, w grpc.ServerStreamingServer[healthpb.HealthCheckResponse]) error {
	ticker := time.NewTicker(healthPollInterval)
	defer ticker.Stop()
	last := healthpb.HealthCheckResponse_UNKNOWN
	for {
		now := healthpb.HealthCheckResponse_SERVICE_UNKNOWN
		if h.hasService(m.GetService()) {
			now = h.servingStatus()
		}
		if now != last {
			if err := w.Send(&healthpb.HealthCheckResponse{Status: now}); err != nil {
				return err
			}
			last = now
		}
		select {
		case <-ticker.C:
		case <-w.Context().Done():
			return status.FromContextError(w.Context().Err()).Err()
		case <-h.stopping:
			if last == healthpb.HealthCheckResponse_SERVING {
				continue // poll once more, to send NOT_SERVING
			}
			return nil
		}
	}
}
