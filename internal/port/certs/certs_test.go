package certs_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/watch"
)

type pemPair struct{ cert, key []byte }

// newCert returns a certificate with serial number n.
func newCert(t *testing.T, n int64, begins, ends time.Time) pemPair {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(n), Subject: pkix.Name{CommonName: "gateway"}, DNSNames: []string{"gateway"},
		NotBefore: begins, NotAfter: ends, IsCA: true, BasicConstraintsValid: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return pemPair{
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
	}
}

// A fixture is a running Pair with its files and log.
type fixture struct {
	cert, key string
	pair      *certs.Pair
	written   int

	mu  sync.Mutex
	log strings.Builder // guarded by mu
}

// Write implements io.Writer for the log.
func (r *fixture) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(p)
}

func (r *fixture) logged(text string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Count(r.log.String(), text)
}

func newFixture(t *testing.T, m pemPair) *fixture {
	t.Helper()
	dir := t.TempDir()
	r := &fixture{cert: filepath.Join(dir, "tls.crt"), key: filepath.Join(dir, "tls.key")}
	r.write(t, r.cert, m.cert)
	r.write(t, r.key, m.key)
	var err error
	r.pair, err = certs.New(certs.Config{CertFile: r.cert, KeyFile: r.key, Logger: slog.New(slog.NewTextHandler(r, nil))})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- r.pair.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run returns %v", err)
		}
	})
	return r
}

// write writes b to path and sets a new modification time.
func (r *fixture) write(t *testing.T, path string, b []byte) {
	t.Helper()
	r.written++
	at := time.Now().Add(time.Duration(r.written) * time.Minute)
	if err := errors.Join(os.WriteFile(path, b, 0o600), os.Chtimes(path, at, at)); err != nil {
		t.Fatal(err)
	}
}

// handshake returns the served certificate's serial number and the negotiated protocol.
func (r *fixture) handshake(t *testing.T, version uint16) (n int64, protocol string, err error) {
	t.Helper()
	ours, theirs := net.Pipe()
	defer ours.Close()
	defer theirs.Close()
	server := tls.Server(theirs, r.pair.Config())
	go func() { _ = server.Handshake() }()
	client := tls.Client(ours, &tls.Config{
		InsecureSkipVerify: true, // the test compares the certificate itself
		ServerName:         "gateway", NextProtos: []string{"h2", "http/1.1"}, MinVersion: tls.VersionTLS10, MaxVersion: version,
	})
	if err := client.Handshake(); err != nil {
		return 0, "", err
	}
	state := client.ConnectionState()
	return state.PeerCertificates[0].SerialNumber.Int64(), state.NegotiatedProtocol, nil
}

func (r *fixture) expectSerial(t *testing.T, when string, n int64) {
	t.Helper()
	got, protocol, err := r.handshake(t, tls.VersionTLS13)
	if err != nil || got != n || protocol != "h2" {
		t.Errorf("%s: clients see certificate %d by %q, %v; want %d by h2", when, got, protocol, err, n)
	}
}

func TestReloadAcceptsOnlyValidCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begins, ends := time.Now().Add(-time.Hour), time.Now().Add(1000*time.Hour)
		r := newFixture(t, newCert(t, 1, begins, ends))
		r.expectSerial(t, "at first", 1)
		time.Sleep(watch.Every / 2) // later writes thus fall between two polls

		second := newCert(t, 2, begins, ends)
		r.write(t, r.cert, second.cert)
		time.Sleep(3 * time.Second)
		r.expectSerial(t, "without its key", 1)
		if r.logged("reload failed") != 1 {
			t.Error("the log does not say that a certificate is without its key")
		}
		r.write(t, r.key, second.key)
		time.Sleep(3 * time.Second)
		r.expectSerial(t, "with its key", 2)
		if !r.pair.Ends().Equal(ends.Truncate(time.Second)) || r.logged("certificate reloaded") != 1 {
			t.Errorf("it expires %v, want %v, and the log says so", r.pair.Ends(), ends)
		}

		ended, early := newCert(t, 3, begins, time.Now().Add(-time.Minute)), newCert(t, 4, time.Now().Add(time.Hour), ends)
		for when, bad := range map[string]pemPair{
			"one that has expired": ended, "one that is not yet valid": early, "nonsense": {[]byte("x"), []byte("y")},
			"nothing":  {nil, nil},
			"too much": {append(second.cert, make([]byte, 1<<20)...), second.key}, "key and certificate": {second.key, second.cert},
		} {
			before := r.logged("reload failed")
			r.write(t, r.cert, bad.cert)
			r.write(t, r.key, bad.key)
			time.Sleep(time.Minute)
			r.expectSerial(t, when, 2)
			if got := r.logged("reload failed") - before; got != 1 {
				t.Errorf("%s: the log says so %d times", when, got)
			}
		}
		if err := os.Remove(r.key); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		r.expectSerial(t, "with a file gone", 2)

		fifth := newCert(t, 5, begins, ends)
		r.write(t, r.cert, fifth.cert)
		r.write(t, r.key, fifth.key)
		time.Sleep(3 * time.Second)
		r.expectSerial(t, "a good one after bad ones", 5)
		if r.logged("PRIVATE") != 0 {
			t.Error("the log has a key in it")
		}
	})
}

func TestTLS11IsRejected(t *testing.T) {
	r := newFixture(t, newCert(t, 1, time.Now().Add(-time.Hour), time.Now().Add(time.Hour)))
	if _, _, err := r.handshake(t, tls.VersionTLS12); err != nil {
		t.Errorf("TLS 1.2: %v", err)
	}
	if n, _, err := r.handshake(t, tls.VersionTLS11); err == nil {
		t.Errorf("a client with TLS 1.1 gets certificate %d", n)
	}
}

// Invalid files fail at startup. An expired certificate is logged but used.
func TestNew(t *testing.T) {
	m := newCert(t, 1, time.Now().Add(-time.Hour), time.Now().Add(-time.Minute))
	r := newFixture(t, m)
	r.expectSerial(t, "one that has expired", 1)
	if r.logged("expired") != 1 {
		t.Error("the log does not say that the certificate has expired")
	}
	for name, c := range map[string]certs.Config{
		"nothing": {}, "no key": {CertFile: r.cert}, "no certificate": {KeyFile: r.key},
		"the same file": {CertFile: r.cert, KeyFile: r.cert},
		"not there":     {CertFile: r.cert, KeyFile: r.key + "x"},
	} {
		if p, err := certs.New(c); !errors.Is(err, certs.ErrConfig) {
			t.Errorf("%s: New returns %v, %v", name, p, err)
		}
	}
}
