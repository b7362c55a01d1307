package peer

import (
	"context"
	"errors"
	"net"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/ring"
)

// A Mount serves the peer protocol on the application's own server. Handshake fetches a node's
// identity.

// A Mount serves only authorized peers, and only while a node runs.
func TestMount(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m, server := NewMount(), grpc.NewServer()
	m.Register(server)
	go server.Serve(l)
	defer server.Stop()
	c := Config{Mount: m, Listen: l.Addr().String(), TrustNetwork: true}
	client := mustNew(t, Config{})
	defer client.Close()
	greet := func(when, want string) {
		t.Helper()
		hello, err := client.Handshake(t.Context(), c.Listen)
		if want == "" && (err != nil || hello.ID != "b") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("Greet %s: %v, %v; want %q", when, hello.ID, err, want)
		}
	}
	greet("before the node serves", "does not serve its peers")

	serve := func(c Config) (stop func()) {
		t.Helper()
		tr := mustNew(t, c)
		if addr, err := tr.Listen(); err != nil || addr != c.Listen {
			t.Errorf("Listen = %s, %v; want %s", addr, err, c.Listen)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- tr.Serve(ctx, helloOf("b"), allowAll{}) }()
		<-tr.identitySet
		for {
			m.mu.Lock()
			there := m.current != nil
			m.mu.Unlock()
			if there {
				break
			}
			runtime.Gosched()
		}
		return func() {
			cancel()
			if err := errors.Join(<-ended, tr.Close()); err != nil {
				t.Errorf("the node ends with %v", err)
			}
		}
	}
	stop := serve(c)
	greet("while it serves", "")
	second := mustNew(t, c)
	if err := second.Serve(t.Context(), helloOf("b"), allowAll{}); err == nil {
		t.Error("two nodes serve on one Mount")
	}
	stop()
	greet("after it has ended", "does not serve its peers")

	c.TrustNetwork = false
	c.Identify = func(credentials.AuthInfo, ring.Member) error { return nil }
	stop = serve(c)
	greet("without a certificate", "it presented no certificate")
	stop()
}
