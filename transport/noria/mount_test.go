package noria_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/peer"
)

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// A service's gRPC or HTTP server can carry both peer and client traffic.
func TestMount(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	ctx, l := t.Context(), listen(t)
	mount, server := peer.NewMount(), grpc.NewServer()
	mount.Register(server)
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.GracefulStop) // the node has stopped by then
	first := start(t, noria.Config{
		Name: "a", Listen: "127.0.0.1:0", Peers: peer.Config{Mount: mount, Listen: l.Addr().String(), TrustNetwork: true},
	})

	mount, h := peer.NewMount(), listen(t)
	mux := http.NewServeMux()
	mux.Handle(peer.MountPath, mount)
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	web := &http.Server{Handler: mux, ReadTimeout: time.Second, WriteTimeout: time.Second, Protocols: new(http.Protocols)}
	web.Protocols.SetHTTP1(true)
	web.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = web.Serve(h) }()
	t.Cleanup(func() {
		if err := web.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	second := start(t, noria.Config{
		Name: "b", Join: []string{first.Addr()}, Peers: peer.Config{Mount: mount, Listen: h.Addr().String(), TrustNetwork: true},
	})
	third := start(t, noria.Config{Name: "c", Join: []string{first.Addr()}})

	for key := range strings.FieldsSeq("1 2 3 4 5 6 7 8 9") { // enough keys for each node to hold some
		sum := 0
		for _, f := range []*noria.Fleet{first, second, third} {
			if takeFromHolder(t, f, "quota 2", key).Allowed {
				sum++
			}
		}
		if sum != 2 {
			t.Errorf("three services allow %d requests of %s, want 2", sum, key)
		}
	}
	for f, l := range map[*noria.Fleet]net.Listener{first: l, second: h} {
		if _, at := f.Node().Addrs(); at != l.Addr().String() {
			t.Errorf("advertised %s, want the service's own %s", at, l.Addr())
		}
		if s := f.PeerStats(); s.RequestsServed == 0 || s.Refused > 0 {
			t.Errorf("the node served %d requests of peers and rejected %d", s.RequestsServed, s.Refused)
		}
	}

	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{}); err != nil {
		t.Errorf("the service's own gRPC: %v", err)
	}
	r, err := http.Get("http://" + h.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusTeapot {
		t.Errorf("the service's own HTTP returns %d", r.StatusCode)
	}
}
