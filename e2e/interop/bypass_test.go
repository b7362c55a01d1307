package interop

import (
	"context"
	"flag"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/bypass"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/peer"
)

var (
	bypassSeed     = flag.Uint64("bypass-seed", 2, "the seed of the generated policies and requests")
	bypassPolicies = flag.Int("bypass-policies", 270, "the number of generated policies for each application and entry point; a quarter mention loose")
)

// No generated request reaches a guarded handler of a real application unidentified or uncharged.
func TestNoRequestBypassesLimits(t *testing.T) {
	testtier.Long(t)
	forEachGuardedApp(t, func(t *testing.T, _ guardedApp, addr string) {
		tap := new(bypass.Tap)
		gateway, auth := startGuard(t, "http://"+relay(t, addr, tap)), startGuard(t, "")
		for entry, front := range map[string]bypass.Front{
			"gateway": bypass.Gateway(dialer(gateway.Addr.HTTP), tap),
			"auth":    bypass.Subrequests(dialer(auth.Addr.API), dialer(addr), bypass.Site{}),
		} {
			t.Run(entry, func(t *testing.T) {
				runSearch(t, bypass.Search{Front: front, Seed: *bypassSeed, Requests: 20_000, Reference: securityReference(t)}.Run)
			})
		}
	})
}

// Under no generated policy does an endpoint of a real application run without the limits of its route.
func TestNoPolicyHasBypass(t *testing.T) {
	testtier.Long(t)
	forEachGuardedApp(t, func(t *testing.T, _ guardedApp, addr string) {
		for entry, deploy := range map[string]func(testing.TB, *cluster.Node, bypass.Dialer) bypass.Deployment{
			"gateway": bypass.DeployGateway, "auth": bypass.DeployAuth,
		} {
			t.Run(entry, func(t *testing.T) {
				runSearch(t, bypass.PolicySearch{
					Deploy: deploy(t, startLocalNode(t), dialer(addr)),
					Seed:   *bypassSeed, Policies: *bypassPolicies, Requests: 200, Reference: securityReference(t),
				}.Run)
			})
		}
	})
}

func runSearch(t *testing.T, search func(context.Context) (map[string]int, error)) {
	t.Helper()
	counts, err := search(t.Context())
	if err != nil {
		t.Error(err)
	}
	t.Log(counts)
}

func securityReference(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/security.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// startGuard starts a node with bypass.Site.
func startGuard(t *testing.T, upstream string) *harness.Node {
	t.Helper()
	dir := t.TempDir()
	keys, policy := filepath.Join(dir, "keys.yaml"), filepath.Join(dir, "noria.yaml")
	write(t, keys, bypass.KeyFile())
	write(t, policy, bypass.Site{}.Text(keys, upstream))
	return harness.Start(t, 1, harness.Options{Args: []string{"--config", policy}}).Alive()[0]
}

// startLocalNode runs a node in this process, where a search can replace policies quickly. Package
// clustertest needs a fake clock: it sleeps for a minute when a test ends.
func startLocalNode(t *testing.T) *cluster.Node {
	t.Helper()
	transport, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	n, err := cluster.New(cluster.Config{Name: "a", Transport: transport, Gossip: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context()) }()
	select {
	case <-n.Ready():
		t.Cleanup(func() { <-ended })
	case err := <-ended:
		t.Fatalf("the node stopped before it was ready: %v", err)
	}
	return n
}

// dialer resets its connections on Close, so that thousands of them leave no ports waiting.
func dialer(addr string) bypass.Dialer {
	return func(ctx context.Context) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		return c, c.(*net.TCPConn).SetLinger(0)
	}
}

// relay returns an address that leads to app through tap.
func relay(t *testing.T, app string, tap *bypass.Tap) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := dialer(app)(t.Context())
		if err != nil {
			return // the gateway reports it
		}
		out = tap.Wrap(out)
		go func() {
			defer out.Close()
			_, _ = io.Copy(out, in)
		}()
		_, _ = io.Copy(in, out)
	}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go forward(in)
		}
	}()
	return l.Addr().String()
}
