package gateway_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/port/certs"
)

// Connections are reused until the upstream might close them as idle.
func TestUpstreamIdle(t *testing.T) {
	for _, c := range []struct {
		field string
		pause time.Duration
		want  int64 // number of connections for 3 requests
	}{
		{"", 3 * time.Second, 1},
		{"", 4900 * time.Millisecond, 3}, // uvicorn and Node.js close idle connections after 5s
		{"upstream_idle: 1900ms", 1800 * time.Millisecond, 1},
		{"upstream_idle: 1900ms", 2 * time.Second, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, fmt.Sprintf("routes: {all: {upstreams: 'http://up', %s}}\n", c.field), hosts{"up": http.HandlerFunc(hello)})
			for range 3 {
				if res, _ := r.do("POST", "/", "x"); res.StatusCode != http.StatusOK {
					t.Errorf("got %d", res.StatusCode)
				}
				time.Sleep(c.pause)
			}
			if got := r.dialed.Load(); got != c.want {
				t.Errorf("with %q: %d connections for 3 requests, each %v after the last, want %d", c.field, got, c.pause, c.want)
			}
		})
	}
}

func TestHTTP2OnlyUpstreamLogsHint(t *testing.T) {
	log := &syncBuffer{}
	g, err := gateway.New(gateway.Config{
		Limiter: noLimiter{}, Logger: slog.New(slog.NewTextHandler(log, nil)),
		Policy: parse(t, "routes: {all: {upstreams: 'http://up'}}\n"),
		Dial: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() {
				if _, err := http.ReadRequest(bufio.NewReader(theirs)); err == nil {
					_, _ = io.WriteString(theirs, "\x00\x00\x06\x04\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x64\n") // begins with SETTINGS
				}
			}()
			return ours, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	g.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	if w.Code != http.StatusBadGateway || !strings.Contains(log.String(), "use h2c://") {
		t.Errorf("%d %s, logged %s", w.Code, w.Body, log)
	}
}

func TestUpstreamTLS(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, b []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	issue := func(name string) (cert, key []byte) {
		a, err := certs.NewAuthority(name+" CA", time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		ca, _, err := a.PEM()
		if err != nil {
			t.Fatal(err)
		}
		cert, key, err = a.Issue(time.Now(), time.Hour, name)
		if err != nil {
			t.Fatal(err)
		}
		write(name+"-ca.pem", ca)
		write(name+".pem", cert)
		write(name+"-key.pem", key)
		return cert, key
	}
	pair, err := tls.X509KeyPair(issue("models.internal"))
	if err != nil {
		t.Fatal(err)
	}
	issue("gateway")
	b, err := os.ReadFile(filepath.Join(dir, "gateway-ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	clients, err := certs.Pool(b)
	if err != nil {
		t.Fatal(err)
	}
	up := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Proto+" "+r.TLS.PeerCertificates[0].DNSNames[0])
	}))
	up.TLS = &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	}
	up.EnableHTTP2 = true
	up.Config.ErrorLog = log.New(io.Discard, "", 0)
	up.StartTLS()
	defer up.Close()

	const full = "ca: DIR/models.internal-ca.pem, name: models.internal, cert: DIR/gateway.pem, key: DIR/gateway-key.pem"
	for _, c := range []struct {
		fields string
		want   string // "" for a 502
	}{
		{full, "HTTP/2.0 gateway"},
		{"", ""},
		{strings.Replace(full, "ca: DIR/models.internal", "ca: DIR/gateway", 1), ""},
		{strings.Replace(full, "name: models.internal", "name: others.internal", 1), ""},
		{strings.Replace(full, ", cert: DIR/gateway.pem, key: DIR/gateway-key.pem", "", 1), ""},
		{strings.ReplaceAll(full, "DIR/gateway", "DIR/models.internal"), ""},
	} {
		g, err := gateway.New(gateway.Config{Limiter: noLimiter{}, Policy: parse(t, fmt.Sprintf(
			"routes: {all: {upstreams: %q, upstream_tls: {%s}}}\n", up.URL, strings.ReplaceAll(c.fields, "DIR", dir)))})
		if err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		g.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("x")))
		if want := c.want; want == "" && w.Code != http.StatusBadGateway || want != "" && w.Body.String() != want {
			t.Errorf("with %s: %d %s, want %q", c.fields, w.Code, w.Body, want)
		}
	}

	for fields, want := range map[string]string{
		"ca: DIR/none.pem":        "none.pem: no such file",
		"ca: DIR/gateway-key.pem": "expected only certificates",
		"cert: DIR/gateway.pem, key: DIR/models.internal-key.pem": "private key does not match",
	} {
		_, err := gateway.New(gateway.Config{Limiter: noLimiter{}, Policy: parse(t, fmt.Sprintf(
			"routes: {all: {upstreams: %q, upstream_tls: {%s}}}\n", up.URL, strings.ReplaceAll(fields, "DIR", dir)))})
		if !errors.Is(err, gateway.ErrConfig) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "route all") {
			t.Errorf("with %s New returns %v, want %q", fields, err, want)
		}
	}
}

// noLimiter serves routes without limits.
type noLimiter struct{ capability.Limiter }
