package commands

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/internal/port/certs"
)

// A secureDir is the output of config init --tls.
type secureDir struct {
	t   *testing.T
	dir string
}

func newSecureDir(t *testing.T, args ...string) secureDir {
	t.Helper()
	s := secureDir{t, filepath.Join(t.TempDir(), "secure")}
	if status, _, errs := runCLI(t, nil, append([]string{"config", "init", "--tls", "--dir", s.dir}, args...)...); status != cli.StatusOK {
		t.Fatal(errs)
	}
	return s
}

func (s secureDir) renew(want int, args ...string) (pki.Report, string) {
	s.t.Helper()
	status, out, errs := runCLI(s.t, nil, append([]string{"config", "renew", "--dir", s.dir, "--output", "json"}, args...)...)
	var data pki.Report
	if status != want || want == cli.StatusOK && json.Unmarshal([]byte(out), &data) != nil {
		s.t.Errorf("config renew %v exits with %d, %s%s", args, status, out, errs)
	}
	return data, errs
}

func (s secureDir) read(name string) []byte {
	s.t.Helper()
	b, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		s.t.Fatal(err)
	}
	return b
}

// leaf returns a node's certificate, verified against its key and the CAs.
func (s secureDir) leaf(node string) *x509.Certificate {
	s.t.Helper()
	pair, err := tls.X509KeyPair(s.read(node+".crt"), s.read(node+".key"))
	if err != nil {
		s.t.Fatalf("%s: %v", node, err)
	}
	roots, err := certs.Pool(s.read(pki.FileCA))
	if err == nil {
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots})
	}
	if err != nil {
		s.t.Errorf("%s: %v", node, err)
	}
	return pair.Leaf
}

// Renewal keeps the names and CA, and touches no other file.
func TestConfigRenew(t *testing.T) {
	s := newSecureDir(t, "--days", "3", "--host", "lb.example.com", "a=10.0.0.1", "b")
	old, other, ca, tokens := s.leaf("a"), s.leaf("b"), s.read(pki.FileCA), s.read(pki.FileAPITokens)
	if err := os.Chmod(filepath.Join(s.dir, "a.key"), 0o640); err != nil { // for the group of the node's user
		t.Fatal(err)
	}
	before, err := os.ReadDir(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	data, _ := s.renew(cli.StatusOK, "--days", "100", "a")
	fresh := s.leaf("a")
	if !slices.Equal(fresh.DNSNames, old.DNSNames) || fresh.URIs[0].String() != old.URIs[0].String() ||
		len(fresh.IPAddresses) != len(old.IPAddresses) || len(fresh.IPAddresses) != 3 {
		t.Errorf("the new certificate is for %v %v %v, want %v %v %v",
			fresh.URIs, fresh.DNSNames, fresh.IPAddresses, old.URIs, old.DNSNames, old.IPAddresses)
	}
	if left := time.Until(fresh.NotAfter); left < 99*24*time.Hour || left > 100*24*time.Hour ||
		bytes.Equal(fresh.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		t.Errorf("the new certificate is good for %v, want 100 days, and has a key of its own", left)
	}
	if !s.leaf("b").Equal(other) || string(s.read(pki.FileCA)) != string(ca) || string(s.read(pki.FileAPITokens)) != string(tokens) {
		t.Error("something else than the certificate of a has changed")
	}
	after, err := os.ReadDir(s.dir)
	if err != nil || len(after) != len(before) {
		t.Errorf("%d files, %v, want %d", len(after), err, len(before))
	}
	for name, want := range map[string]os.FileMode{"a.key": 0o640, "b.key": 0o600, "a.crt": 0o644} {
		if info, err := os.Stat(filepath.Join(s.dir, name)); err != nil || info.Mode() != want {
			t.Errorf("%s has mode %v, %v, want %v", name, info.Mode(), err, want)
		}
	}
	if !slices.Equal(data.Nodes, []string{"a"}) || data.CAExpires.IsZero() {
		t.Errorf("it says %+v", data)
	}
	if data, _ := s.renew(cli.StatusOK); !slices.Equal(data.Nodes, []string{"a", "b"}) || s.leaf("b").Equal(other) {
		t.Errorf("without names it renews %v", data.Nodes)
	}
}

// The old CA stays trusted, so certificates can be rotated node by node.
func TestConfigRenewCA(t *testing.T) {
	s := newSecureDir(t, "a", "b")
	old, first := s.leaf("a"), s.read(pki.FileCA)
	s.renew(cli.StatusOK, "--ca")
	if !s.leaf("a").Equal(old) || !strings.HasSuffix(string(s.read(pki.FileCA)), string(first)) || len(s.read(pki.FileCA)) <= len(first) {
		t.Error("a certificate has changed with the CA, or the old CA is gone")
	}
	s.renew(cli.StatusOK)
	if err := certs.SignedBy(s.read("a.crt"), first); err == nil {
		t.Error("the old CA has signed the new certificate")
	}
	s.leaf("a")
	s.renew(cli.StatusUsage, "--ca", "a")
}

func TestInitRenewKeepsHosts(t *testing.T) {
	s := newSecureDir(t, "a=10.0.0.1", "b")
	old, other := s.leaf("a"), s.leaf("b")
	if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--renew", "--dir", s.dir, "a=10.0.0.1"); status != cli.StatusOK {
		t.Fatal(errs)
	}
	if fresh := s.leaf("a"); fresh.Equal(old) || len(fresh.IPAddresses) != len(old.IPAddresses) || !s.leaf("b").Equal(other) {
		t.Error("want a new certificate of a alone, with the names of the old one")
	}
}

// A failed renewal changes nothing and suggests a fix.
func TestConfigRenewErrors(t *testing.T) {
	s := newSecureDir(t, "a", "b")
	old := s.leaf("a")
	foreign := newSecureDir(t, "c")
	for _, c := range []struct {
		spoil func() error
		args  []string
		want  string
	}{
		{func() error { return nil }, []string{"nobody"}, "there is no"},
		{func() error { return nil }, []string{"../x"}, "there is no"},
		{func() error { return nil }, []string{"a", "ca"}, "renew it with --ca"},
		{
			func() error {
				return os.WriteFile(filepath.Join(s.dir, "b.crt"), foreign.read("c.crt"), 0o600)
			}, nil, "b.crt was not signed by the CA in ca.crt",
		},
		{func() error {
			return os.WriteFile(filepath.Join(s.dir, pki.FileCAKey), foreign.read(pki.FileCAKey), 0o600)
		}, []string{"a"}, "private key does not match"},
		{func() error { return os.Remove(filepath.Join(s.dir, pki.FileCAKey)) }, []string{"a"}, "has no ca.key, the CA private key"},
		{
			func() error {
				return os.Remove(filepath.Join(s.dir, pki.FileCA))
			}, nil, "use a directory created by \"noria config init --tls\"",
		},
	} {
		if err := c.spoil(); err != nil {
			t.Fatal(err)
		}
		if _, errs := s.renew(cli.StatusUsage, c.args...); !strings.Contains(errs, c.want) {
			t.Errorf("config renew %v says %s, want %q", c.args, errs, c.want)
		}
	}
	if b, err := tls.X509KeyPair(s.read("a.crt"), s.read("a.key")); err != nil || !b.Leaf.Equal(old) {
		t.Error("the certificate of a has changed")
	}
	s.dir += "-none"
	s.renew(cli.StatusUsage)
	if _, err := os.Stat(s.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the missing directory was created: %v", err)
	}
}
