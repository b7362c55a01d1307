// Package xdstest provides a go-control-plane xDS server, and resources like those of Envoy Gateway
// and Envoy AI Gateway.
//
// This package is part of Noria's own test tooling.
package xdstest

import (
	"context"
	"net"
	"testing"
	"time"

	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/grpc"
)

const awaitTimeout = 30 * time.Second

// A Plane is a control plane on this machine.
type Plane struct {
	// Addr is the control plane's address, HOST:PORT.
	Addr string

	cache    cache.SnapshotCache
	server   *grpc.Server
	requests chan *discoverypb.DiscoveryRequest
	cancel   context.CancelFunc
}

// Start starts a control plane at addr, and stops it at the end of the test. Port 0 picks a free port.
func Start(t testing.TB, addr string, options ...grpc.ServerOption) *Plane {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Plane{
		Addr: l.Addr().String(), cache: cache.NewSnapshotCache(false, cache.IDHash{}, nil), server: grpc.NewServer(options...),
		requests: make(chan *discoverypb.DiscoveryRequest, 1000), cancel: cancel,
	}
	discoverypb.RegisterAggregatedDiscoveryServiceServer(p.server, server.NewServer(ctx, p.cache, server.CallbackFuncs{
		StreamRequestFunc: func(_ context.Context, _ int64, m *discoverypb.DiscoveryRequest) error {
			select {
			case p.requests <- m:
			default: // the test does not read the requests
			}
			return nil
		},
	}))
	go func() { _ = p.server.Serve(l) }() // returns after Stop
	t.Cleanup(p.Stop)
	return p
}

// Stop ends the control plane and its connections. It may be called several times.
func (p *Plane) Stop() {
	p.cancel()
	p.server.Stop()
}

// Push sends configs to the clients with that node ID. They replace the previous ones.
func (p *Plane) Push(t testing.TB, node, version string, configs ...*configpb.RateLimitConfig) {
	t.Helper()
	resources := make([]types.Resource, len(configs))
	for i, c := range configs {
		resources[i] = c
	}
	snapshot, err := cache.NewSnapshot(version, map[resource.Type][]types.Resource{resource.RateLimitConfigType: resources})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.cache.SetSnapshot(t.Context(), node, snapshot); err != nil {
		t.Fatal(err)
	}
}

// Await returns the next request for which want returns true. It fails the test if none comes in time.
func (p *Plane) Await(t testing.TB, what string, want func(*discoverypb.DiscoveryRequest) bool) *discoverypb.DiscoveryRequest {
	t.Helper()
	for late := time.After(awaitTimeout); ; {
		select {
		case m := <-p.requests:
			if want(m) {
				return m
			}
		case <-late:
			t.Fatalf("%s: no such request in %v", what, awaitTimeout)
		}
	}
}

// Accepted blocks until a client has acknowledged version.
func (p *Plane) Accepted(t testing.TB, version string) {
	t.Helper()
	p.Await(t, "ACK of "+version, func(m *discoverypb.DiscoveryRequest) bool {
		return m.GetVersionInfo() == version && m.GetResponseNonce() != "" && m.GetErrorDetail() == nil
	})
}
