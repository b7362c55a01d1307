package certs

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"time"
)

// A Lifetime is a certificate file's validity period.
type Lifetime struct {
	// File is the path of the file.
	File string

	// Name is the common name, or else first SAN, of the certificate that expires first.
	Name string

	// CA is true for a CA bundle, and false for a server or node certificate.
	CA bool

	// Begins and Ends are the validity period of the certificate that expires first. A CA bundle
	// ignores expired CAs while any is valid.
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
	const rest = 4 // renewal is overdue with 1/rest of the lifetime left; automatic CAs renew earlier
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

// chainLifetime ignores a trailing root, because clients use their own copy.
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

// rootsLifetime requires at least one CA.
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
