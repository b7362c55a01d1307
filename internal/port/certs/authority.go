package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// An Authority is a CA for development, and for small clusters without their own.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// clockSkew is how far certificates are backdated, because clocks differ.
const clockSkew = time.Minute

// NewAuthority returns an Authority with a new key, valid from now for life.
func NewAuthority(name string, now time.Time, life time.Duration) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := newTemplate(name, now, life)
	template.IsCA, template.BasicConstraintsValid, template.MaxPathLenZero = true, true, true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &Authority{cert, key}, err
}

// LoadAuthority loads a PEM certificate and private key. cert may also contain other CAs.
func LoadAuthority(cert, key []byte) (*Authority, error) {
	all, err := parseCAs(cert)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	for _, ca := range all[1:] {
		if err == nil {
			break
		}
		if other, wrong := tls.X509KeyPair(encodeCert(ca.Raw), key); wrong == nil {
			pair, err = other, nil
		}
	}
	if err != nil {
		return nil, err
	}
	signer, ok := pair.PrivateKey.(crypto.Signer)
	if !ok || !pair.Leaf.IsCA {
		return nil, errors.New("not a CA certificate")
	}
	return &Authority{pair.Leaf, signer}, nil
}

// PEM returns the certificate and the private key.
func (a *Authority) PEM() (cert, key []byte, err error) { return encodePair(a.cert.Raw, a.key) }

// Ends returns the Authority's expiry.
func (a *Authority) Ends() time.Time { return a.cert.NotAfter }

// Issue returns a PEM server and client certificate and its key, valid from now for life, but no
// longer than the Authority. Each name is a URI if it has ://, an IP address, or else a DNS name.
// The first is also the common name.
func (a *Authority) Issue(now time.Time, life time.Duration, names ...string) (cert, key []byte, err error) {
	if len(names) == 0 {
		return nil, nil, errors.New("a certificate requires at least one name")
	}
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := newTemplate(names[0], now, life)
	if template.NotAfter.After(a.cert.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for _, name := range names {
		if err := addName(template, name); err != nil {
			return nil, nil, err
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, private.Public(), a.key)
	if err != nil {
		return nil, nil, err
	}
	return encodePair(der, private)
}

func newTemplate(name string, now time.Time, life time.Duration) *x509.Certificate {
	const most = 64 // characters of a common name
	if len(name) > most {
		name = name[:most]
	}
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: name, Organization: []string{"Noria"}},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(life),
	}
}

func addName(c *x509.Certificate, name string) error {
	if strings.Contains(name, "://") {
		u, err := url.Parse(name)
		if err != nil {
			return err
		}
		c.URIs = append(c.URIs, u)
		return nil
	}
	if ip, err := netip.ParseAddr(name); err == nil {
		c.IPAddresses = append(c.IPAddresses, net.IP(ip.Unmap().AsSlice()))
		return nil
	}
	if name == "" || strings.ContainsAny(name, " /:\\\"\r\n\t") {
		return fmt.Errorf("%q is not a valid DNS name", clipText(name))
	}
	c.DNSNames = append(c.DNSNames, name)
	return nil
}

func encodePair(der []byte, key crypto.Signer) (certPEM, keyPEM []byte, err error) {
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return encodeCert(der), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), nil
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// Unexpired filters the PEM certificates in b to those not expired at now.
func Unexpired(b []byte, now time.Time) (good []byte, err error) {
	all, err := parseCAs(b)
	for _, c := range all {
		if now.Before(c.NotAfter) {
			good = append(good, encodeCert(c.Raw)...)
		}
	}
	return good, err
}

// SignedBy returns nil if one of cas signed the first certificate in cert, ignoring expiry. Both are PEM.
func SignedBy(cert, cas []byte) error {
	chain, err := parseCAs(cert)
	if err != nil {
		return err
	}
	all, err := parseCAs(cas)
	if err != nil {
		return err
	}
	for _, ca := range all {
		if err = chain[0].CheckSignatureFrom(ca); err == nil {
			return nil
		}
	}
	return err
}

// NamesOf returns the names of the first PEM certificate in b, as Issue takes them.
func NamesOf(b []byte) ([]string, error) {
	block, _ := pem.Decode(b)
	if block == nil {
		return nil, errors.New("not PEM")
	}
	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, u := range c.URIs {
		names = append(names, u.String())
	}
	names = append(names, c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names, nil
}
