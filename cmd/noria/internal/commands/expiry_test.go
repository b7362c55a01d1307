package commands

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Clients of all ports reconnect without a failed call.
func TestMaxConnAge(t *testing.T) {
	testtier.Realtime(t)
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer upstream.Close()
	_, ready := serveNode(t, "--max-conn-age", "1s", "--upstream", upstream.URL, "--limit", "1000000/s")
	var opened [3]atomic.Int64
	dial := func(i int) func(ctx context.Context, network, addr string) (net.Conn, error) {
		return func(ctx context.Context, network, addr string) (net.Conn, error) {
			opened[i].Add(1)
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}
	get := func(i int, url string) func() error {
		transport := &http.Transport{DialContext: dial(i)}
		t.Cleanup(transport.CloseIdleConnections)
		return func() error { return getOK(t, &http.Client{Transport: transport}, url) }
	}
	cc, err := grpc.NewClient(ready.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return dial(2)(ctx, "tcp", addr)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	calls := map[string]func() error{
		"--http": get(0, "http://"+ready.HTTP+"/"),
		"--api":  get(1, "http://"+ready.API+"/v1/status"),
		"--grpc": func() error {
			_, err := grpc_health_v1.NewHealthClient(cc).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
			return err
		},
	}
	waitFor(t, func() bool {
		for port, call := range calls {
			if err := call(); err != nil {
				t.Fatalf("a call to %s fails: %v", port, err)
			}
		}
		return opened[0].Load() > 1 && opened[1].Load() > 1 && opened[2].Load() > 1
	})
}

func getOK(t *testing.T, c *http.Client, url string) error {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := c.Do(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if _, err := io.Copy(io.Discard, res.Body); err != nil || res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s, %w", res.Status, err)
	}
	return nil
}

// Connections close when the client certificate expires. Logs, metrics and status warn before the
// node's own does.
func TestCertificateExpiry(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	s := newSecureDir(t, "--nodes", "1")
	ca, err := certs.LoadAuthority(s.read(pki.FileCA), s.read(pki.FileCAKey))
	if err != nil {
		t.Fatal(err)
	}
	issue := func(name string, begins time.Time, life time.Duration) (cert, key string) {
		crt, private, err := ca.Issue(begins, life, "localhost", "127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		cert, key = filepath.Join(s.dir, name+".crt"), filepath.Join(s.dir, name+".key")
		for path, b := range map[string][]byte{cert: crt, key: private} {
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return cert, key
	}
	cert, key := issue("server", time.Now().Add(-23*time.Hour), 24*time.Hour)
	r, ready := serveNode(t, "--api-tls-cert", cert, "--api-tls-key", key, "--api-client-ca", filepath.Join(s.dir, pki.FileCA))
	r.waitLine(r.err, "certificate expires soon")
	if _, body := fetch(t, "http://"+ready.Admin+"/metrics"); !strings.Contains(body,
		`noria_certificate_not_after_timestamp_seconds{file="`+cert+`",setting="api-tls-cert"} `) {
		t.Error("/metrics does not say when the certificate expires")
	}
	cert, key = issue("operator", time.Now(), time.Hour)
	if _, out, errs := runCLI(t, nil, "status", "--node", ready.GRPC, "--tls-ca", filepath.Join(s.dir, pki.FileCA),
		"--tls-cert", cert, "--tls-key", key); !strings.Contains(out, "--api-tls-cert expires in ") {
		t.Errorf("noria status does not say that the certificate expires: %s%s", out, errs)
	}

	pair, err := tls.LoadX509KeyPair(issue("client", time.Now(), 8*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.read(pki.FileCA))
	config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}
	cc, err := grpc.NewClient(ready.GRPC, grpc.WithTransportCredentials(credentials.NewTLS(config.Clone())))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	stream, err := grpc_health_v1.NewHealthClient(cc).Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", ready.API, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /v1/status HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	buffer := bufio.NewReader(conn)
	res, err := http.ReadResponse(buffer, nil)
	if err != nil || res.StatusCode != http.StatusOK || res.Close {
		t.Fatalf("the API returns %v, %v", res, err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := stream.Recv()
		ended <- err
	}()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("the stream stays open")
		}
	case <-time.After(waitTimeout):
		t.Error("the stream of an expired certificate stays open")
	}
	if err := conn.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, io.MultiReader(res.Body, buffer)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the HTTP connection of an expired certificate is kept")
	}
}
