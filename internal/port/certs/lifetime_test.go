package certs_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/port/certs"
)

const day = 24 * time.Hour

type chainCert struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// sign issues a certificate, which is self-signed if l is zero.
func (l chainCert) sign(t *testing.T, name string, life time.Duration) chainCert {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Minute),
		NotAfter: time.Now().Add(life),
		IsCA:     true, BasicConstraintsValid: true,
	}
	if l.key == nil {
		l = chainCert{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, l.cert, key.Public(), l.key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return chainCert{cert, key}
}

func writePEM(t *testing.T, all ...chainCert) string {
	t.Helper()
	var b []byte
	for _, l := range all {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: l.cert.Raw})...)
	}
	path := filepath.Join(t.TempDir(), "pem")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A chain's earliest expiry counts, ignoring the root and unrelated certificates.
func TestChainLifetime(t *testing.T) {
	root := chainCert{}.sign(t, "root", 5*day)
	between := root.sign(t, "between", 10*day)
	short := root.sign(t, "short", 10*day)
	leaf := between.sign(t, "leaf", 20*day)
	soon := between.sign(t, "soon", 7*day)
	for name, c := range map[string]struct {
		chain []chainCert
		want  string
		life  time.Duration
	}{
		"one":                                  {[]chainCert{leaf}, "leaf", 20 * day},
		"an intermediate that expires earlier": {[]chainCert{leaf, between}, "between", 10 * day},
		"with the root behind it":              {[]chainCert{leaf, between, root}, "between", 10 * day},
		"an intermediate that expires later":   {[]chainCert{soon, between}, "soon", 7 * day},
		"an intermediate that signed another":  {[]chainCert{leaf, short}, "leaf", 20 * day},
		"a certificate that has signed itself": {[]chainCert{root}, "root", 5 * day},
	} {
		private, err := x509.MarshalPKCS8PrivateKey(c.chain[0].key)
		if err != nil {
			t.Fatal(err)
		}
		key := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600); err != nil {
			t.Fatal(err)
		}
		path := writePEM(t, c.chain...)
		p, err := certs.New(certs.Config{CertFile: path, KeyFile: key})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		l := p.Lifetime()
		if left := time.Until(l.Ends); l.Name != c.want || l.File != path || l.CA || left > c.life ||
			left < c.life-time.Minute || !p.Ends().Equal(l.Ends) {
			t.Errorf("%s: it is valid until %v by %s, want %v by %s", name, left, l.Name, c.life, c.want)
		}
	}
}

func TestRootsLifetimeIsNextCAExpiry(t *testing.T) {
	gone, older := chainCert{}.sign(t, "gone", -time.Second), chainCert{}.sign(t, "older", -2*time.Second)
	next, last := chainCert{}.sign(t, "next", 5*day), chainCert{}.sign(t, "last", 50*day)
	for want, all := range map[string][][]chainCert{
		"next": {{next}, {next, last}, {last, next}, {gone, last, next}, {next, gone, last}, {last, gone, next, older}},
		"last": {{last, gone}, {gone, last}},
		"gone": {{gone}, {older, gone}, {gone, older}},
	} {
		for _, cas := range all {
			r, err := certs.NewRoots(writePEM(t, cas...), nil)
			if err != nil {
				t.Fatal(err)
			}
			if l := r.Lifetime(); l.Name != want || !l.CA {
				t.Errorf("of %d CAs %s expires next, want %s", len(cas), l.Name, want)
			}
		}
	}
}

func TestUrgency(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		life, left time.Duration
		want       certs.Urgency
	}{
		{365 * day, 31 * day, certs.Calm},
		{365 * day, 29 * day, certs.Soon},
		{90 * day, 29 * day, certs.Near},
		{90 * day, 20 * day, certs.Soon},
		{day, 12 * time.Hour, certs.Near},
		{day, 5 * time.Hour, certs.Soon},
		{day, 0, certs.Ended},
		{365 * day, -day, certs.Ended},
	} {
		ends := now.Add(c.left)
		if got := (certs.Lifetime{Begins: ends.Add(-c.life), Ends: ends}).Urgency(now); got != c.want {
			t.Errorf("%v before the end of %v the urgency is %d, want %d", c.left, c.life, got, c.want)
		}
	}
}

func TestRemind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{}
		ends := time.Now().Add(time.Hour)
		life := certs.Lifetime{File: "a.crt", Name: "a", Begins: ends.Add(-365 * day), Ends: ends}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- certs.Remind(ctx, slog.New(slog.NewTextHandler(r, nil)), time.Now, func() []certs.Lifetime {
				return []certs.Lifetime{life, life, {File: "ca.crt", CA: true, Begins: ends, Ends: ends.Add(3650 * day)}}
			})
		}()
		time.Sleep(time.Minute)
		if r.logged("level=WARN") != 1 || r.logged("level=ERROR") != 0 || r.logged("file=a.crt") != 1 {
			t.Errorf("an hour before the end the log is\n%s", r.log.String())
		}
		time.Sleep(time.Hour)
		if r.logged("level=WARN") != 1 || r.logged("level=ERROR") != 1 || r.logged("ca.crt") != 0 {
			t.Errorf("after the end the log is\n%s", r.log.String())
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Remind returns %v", err)
		}
	})
}
