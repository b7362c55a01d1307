package interop

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// http2Nginx is a default nginx with HTTP/2 at %[1]s, in front of the application at %[2]s. It
// tells the application the protocol and the number of the connection.
const http2Nginx = `daemon off;
pid nginx.pid;
events {}
http {
	access_log off;
	client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
	upstream app { server %[2]s; keepalive 16; }
	server {
		listen %[1]s ssl http2;
		ssl_certificate cert.pem;
		ssl_certificate_key key.pem;
		location / {
			proxy_pass http://app;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_set_header X-Connection "$server_protocol $connection";
		}
	}
}`

// nginx ends each HTTP/2 connection with GOAWAY after 1,000 requests. The POSTs that it has not
// processed by then are sent again, and none runs twice.
func TestPostsSurviveNginxGoAway(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const clients, each = 10, 2000
	nginx, dir, addr := find(t, "nginx"), t.TempDir(), harness.FreeAddr(t)
	var orders, connections tally
	app := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		order, _ := io.ReadAll(r.Body) // a truncated order is missing below
		orders.add(string(order))
		connections.add(r.Header.Get("X-Connection"))
	}))
	defer app.Close()
	writeLoopbackCertificate(t, dir)
	write(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(http2Nginx, addr, app.Listener.Addr()))
	launch(t, dir, nil, addr, nginx, "-p", dir, "-e", "stderr", "-g", "user root;", "-c", filepath.Join(dir, "nginx.conf"))
	config := filepath.Join(dir, "noria.yaml")
	write(t, config, "routes: {api: {upstreams: [https://"+addr+"], upstream_tls: {ca: cert.pem}, limits: []}}")
	url := "http://" + harness.Start(t, 1, harness.Options{Args: []string{"--config", config}}).Alive()[0].Addr.HTTP

	var results tally
	var running sync.WaitGroup
	for c := range clients {
		running.Go(func() {
			client := newKeepAliveClient(t)
			for i := range each {
				res, err := client.Post(url+"/orders", "text/plain", strings.NewReader(strconv.Itoa(c*each+i)))
				results.add(resultOf(res, err))
			}
		})
	}
	running.Wait()

	if got := results.snapshot(); got["200"] != clients*each {
		t.Errorf("results: %v, want only 200", got)
	}
	ran, byRuns := orders.snapshot(), map[int]int{}
	for i := range clients * each {
		byRuns[ran[strconv.Itoa(i)]]++
	}
	if byRuns[1] != clients*each {
		t.Errorf("orders by how often they ran: %v, want all once", byRuns)
	}
	full := 0
	for connection, requests := range connections.snapshot() {
		if strings.HasPrefix(connection, "HTTP/2") && requests == 1000 {
			full++
		}
	}
	if full == 0 {
		t.Errorf("no HTTP/2 connection reached nginx's limit: %v", connections.snapshot())
	}
}

// writeLoopbackCertificate writes httptest's certificate to cert.pem and key.pem.
func writeLoopbackCertificate(t *testing.T, dir string) {
	t.Helper()
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "cert.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	write(t, filepath.Join(dir, "key.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

// newKeepAliveClient returns a client with a connection of its own.
func newKeepAliveClient(t *testing.T) *http.Client {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{}, Timeout: hangTimeout}
	t.Cleanup(client.CloseIdleConnections)
	return client
}

// resultOf consumes a response. It returns "200", or else describes the failure.
func resultOf(res *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		return fmt.Sprintf("%d %s %v", res.StatusCode, body, err)
	}
	return "200"
}

// A tally counts strings. It is safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	counts map[string]int // guarded by mu
}

func (c *tally) add(s string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[string]int{}
	}
	c.counts[s]++
}

func (c *tally) snapshot() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}
