package certs

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"time"
)

// A Lifetime is the period in which a file of certificates is valid.
type Lifetime struct {
	// File is the path of the file.
	File string

	// Name is the common name, or else the first other name, of the certificate in the file that expires first.
	Name string

	// CA is true for a file of CAs that verify others, and false for a certificate of a server or a node.
	CA bool

	// Begins and Ends are the validity period of the certificate that expires first. A chain expires with the first of
	// its certificates. In a file of CAs, expired CAs are ignored as long as at least one CA is valid.
	Begins, Ends time.Time
}

// An Urgency is how soon an operator has to renew a certificate.
type Urgency int

// The urgencies.
const (
	Calm  Urgency = iota // valid for more than Notice
	Near                 // valid for less, but most of its life remains: automatic CAs issue certificates for days or hours
	Soon                 // it should have been renewed
	Ended                // it has expired
)

// Notice is how long before a certificate expires the log begins to mention it.
const Notice = 30 * 24 * time.Hour

// Urgency returns how soon an operator has to renew the file at the time now.
func (l Lifetime) Urgency(now time.Time) Urgency {
	const rest = 4 // a certificate should have been renewed when 1/rest of its life is left; automatic CAs renew certificates earlier
	switch left := l.Ends.Sub(now); {
	case left <= 0:
		return Ended
	case left > Notice:
		return Calm
	case left > l.Ends.Sub(l.Begins)/rest:
		return Near
	}
	return Soon
}

// lifetimeOf returns the lifetime of the single certificate c of file.
func lifetimeOf(file string, ca bool, c *x509.Certificate) Lifetime {
	name := c.Subject.CommonName
	if len(c.DNSNames) > 0 {
		name = cmp.Or(name, c.DNSNames[0])
	}
	if len(c.URIs) > 0 {
		name = cmp.Or(name, c.URIs[0].String())
	}
	return Lifetime{File: file, Name: clipText(name), CA: ca, Begins: c.NotBefore, Ends: c.NotAfter}
}

// chainLifetime returns the lifetime of a file with chain, in which each certificate is signed by the next. A root at
// the end does not count, because clients use their own copy of it.
func chainLifetime(file string, chain []*x509.Certificate) Lifetime {
	first := chain[0]
	for i, c := range chain[1:] {
		if !bytes.Equal(chain[i].RawIssuer, c.RawSubject) || bytes.Equal(c.RawIssuer, c.RawSubject) {
			break
		}
		if c.NotAfter.Before(first.NotAfter) {
			first = c
		}
	}
	return lifetimeOf(file, false, first)
}

// rootsLifetime returns the lifetime of a file of CAs at the time now. There must be at least one CA.
func rootsLifetime(file string, all []*x509.Certificate, now time.Time) Lifetime {
	next := all[0]
	for _, c := range all[1:] {
		ended, sooner := now.After(next.NotAfter), c.NotAfter.Before(next.NotAfter)
		if ended && !sooner || !ended && sooner && !now.After(c.NotAfter) {
			next = c
		}
	}
	return lifetimeOf(file, true, next)
}
