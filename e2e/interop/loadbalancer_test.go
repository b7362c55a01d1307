package interop

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	launcher "github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Behind HAProxy with the gateway guide's files, restarting three gateways in turn fails no request.
func TestRestartsBehindHAProxy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	haproxy, dir := find(t, "haproxy"), t.TempDir()
	files := transcript.Files(readRecipe(t, "../../docs/tasks/api-gateway.md"))
	var orders tally
	api := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if order, _ := io.ReadAll(r.Body); len(order) > 0 {
			orders.add(string(order))
		}
		time.Sleep(10 * time.Millisecond) // keeps requests in flight during a stop
	}))
	defer api.Close()
	gateways := startGuideGateways(t, dir, files, api.URL)
	created := harness.Run(t, nil, "api-keys", "create", "--id", "ann", "--why", "test",
		"--admin", gateways[0].Addr.Admin, "--token-file", filepath.Join(dir, "admin.tokens"))
	if created.Status != 0 {
		t.Fatalf("create a key: %+v", created)
	}

	front := harness.FreeAddr(t)
	config := editRecipe(t, files["haproxy.cfg"], "bind :80", "bind "+front+"\nhttp-response set-header X-Server %s")
	for i, g := range gateways {
		_, admin, _ := net.SplitHostPort(g.Addr.Admin)
		config = editRecipe(t, config, fmt.Sprintf("10.0.0.%d:8080", i+1), g.Addr.HTTP)
		config = strings.Replace(config, "port 8082", "port "+admin, 1)
	}
	write(t, filepath.Join(dir, "haproxy.cfg"), config)
	launch(t, dir, nil, front, haproxy, "-db", "-f", "haproxy.cfg")

	traffic := startOrderTraffic(t, "http://"+front+"/orders", strings.TrimSpace(created.Stdout))
	traffic.awaitServers(t, gateways)
	for _, g := range gateways {
		if status := g.Stop(); status != 0 {
			t.Fatalf("%s exits with %d", g.Name, status)
		}
		g.start()
		g.WaitReady() // as systemctl restart does
	}
	traffic.awaitServers(t, gateways)
	traffic.stop()

	results := traffic.results.snapshot()
	t.Logf("results: %v", results)
	if len(results) != 2 || results["GET 200"] == 0 || results["POST 200"] == 0 {
		t.Error("want only 200")
	}
	ran := orders.snapshot()
	for order, runs := range ran {
		if runs != 1 {
			t.Errorf("order %s ran %d times", order, runs)
		}
	}
	if len(ran) != results["POST 200"] {
		t.Errorf("%d orders ran, and %d succeeded", len(ran), results["POST 200"])
	}
}

// A guideGateway keeps its addresses and state across restarts.
type guideGateway struct {
	*harness.Node
	start func()
}

// startGuideGateways starts the guide's three gateways on loopback, with a limit that is never reached.
func startGuideGateways(t *testing.T, dir string, files map[string]string, api string) (all []*guideGateway) {
	t.Helper()
	addrs, err := launcher.FreeAddrs(12)
	if err != nil {
		t.Fatal(err)
	}
	config := editRecipe(t, editRecipe(t, files["noria.yaml"], "http://10.0.0.100:9000", api), "6/h", "1000000/h")
	write(t, filepath.Join(dir, "noria.yaml"), config)
	write(t, filepath.Join(dir, "cluster.secret"), rand.Text()+rand.Text())
	write(t, filepath.Join(dir, "admin.tokens"), "admin "+rand.Text())
	env := strings.Split(strings.TrimSpace(editRecipe(t, files["noria.env"], "/etc/noria", dir)), "\n")[1:]
	for i := range 3 {
		g, name := &guideGateway{}, fmt.Sprint("gateway", i+1)
		g.start = func() { // flags override the guide's addresses
			g.Node = harness.Serve(t, name, addrs[:3], env, "--config", filepath.Join(dir, "noria.yaml"), "--state", filepath.Join(dir, name),
				"--gossip", addrs[i], "--peer", addrs[3+i], "--http", addrs[6+i], "--admin", addrs[9+i])
		}
		g.start()
		all = append(all, g)
	}
	for _, g := range all {
		g.WaitReady()
	}
	return all
}

// orderTraffic is a steady load of GETs and POSTs.
type orderTraffic struct {
	results tally  // by method and result
	servers tally  // by HAProxy's name for the gateway
	stop    func() // waits for the requests in flight
}

func startOrderTraffic(t *testing.T, url, key string) *orderTraffic {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	o := &orderTraffic{stop: func() { cancel(); running.Wait() }}
	t.Cleanup(o.stop)
	for c := range 12 {
		running.Go(func() {
			client := newKeepAliveClient(t)
			for i := 0; ctx.Err() == nil; i++ {
				method, order := http.MethodGet, ""
				if i%2 == 1 {
					method, order = http.MethodPost, fmt.Sprint(c, "-", i)
				}
				req, _ := http.NewRequest(method, url, strings.NewReader(order)) // the URL is valid
				req.Header.Set("Authorization", "Bearer "+key)
				res, err := client.Do(req)
				if err == nil {
					o.servers.add(res.Header.Get("X-Server"))
				}
				o.results.add(method + " " + resultOf(res, err))
			}
		})
	}
	return o
}

// awaitServers waits until each gateway has served 100 more requests.
func (o *orderTraffic) awaitServers(t *testing.T, gateways []*guideGateway) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	before := o.servers.snapshot()
	if err := launcher.Poll(ctx, 20*time.Millisecond, func() error {
		for _, g := range gateways {
			if served := o.servers.snapshot()[g.Name] - before[g.Name]; served < 100 {
				return fmt.Errorf("%s has served %d requests; results: %v", g.Name, served, o.results.snapshot())
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}
