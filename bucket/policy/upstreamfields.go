package policy

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/bucket/policy/strict"
)

// ParseUpstream parses the URL of an upstream: http, https, or h2c for HTTP/2 without TLS.
func ParseUpstream(s string) (*url.URL, error) {
	text, h2c := s, false
	if rest, ok := strings.CutPrefix(s, "h2c://"); ok {
		text, h2c = "http://"+rest, true
	}
	u, err := strict.URL(text)
	if err != nil {
		return nil, fmt.Errorf("%w, or h2c:// for HTTP/2 without TLS", err)
	}
	if h2c {
		u.Scheme = "h2c"
	}
	if u.RawQuery != "" {
		return nil, errors.New("remove the query string (? and everything after it)")
	}
	return u, checkBareURL(u)
}

// upstreamHost parses the Host of requests to upstreams.
func upstreamHost(s string) (string, error) {
	if s == "" || strings.ContainsAny(s, "/@*") || !httpguts.ValidHostHeader(s) {
		return "", errors.New("expected keep, or a host such as shop.example.com")
	}
	return s, nil
}

// serverName parses the name in a certificate.
func serverName(s string) (string, error) {
	if strings.HasPrefix(s, "*") {
		return "", errors.New("expected a single name such as models.internal")
	}
	return parseHost(s)
}

// upstreamTLS returns the table of the TLS settings for a route's upstreams.
func (a *draft) upstreamTLS(r *Route) ([]field, func(place)) {
	t := &r.UpstreamTLS
	table := []field{
		a.fileBeside("ca", "PEM CA bundle for verifying upstreams (default: system CAs)", &t.CA),
		a.fileBeside("cert", "PEM client certificate file, for mTLS to upstreams", &t.Cert),
		a.fileBeside("key", "PEM private key file for cert", &t.Key),
		scalarField("name", "expected name in upstream certificates (default: the URL's host)", form{kind: "host"}, &t.Name, "", serverName),
	}
	return table, func(at place) {
		if (t.Cert == "") != (t.Key == "") {
			a.addErrorf(at, "routes.%s.upstream_tls requires both cert and key, or neither", r.Name)
		}
	}
}

// fileBeside returns the field of a file's path. A relative path is relative to the policy's file, or to the working
// directory if a variable sets it.
func (a *draft) fileBeside(name, usage string, to *string) field {
	written := ""
	f := scalarField(name, usage, form{kind: "path"}, to, "", strict.Text)
	f.one = func(v value) error {
		if v.text == "" {
			return errors.New("must not be empty")
		}
		*to, written = v.text, v.text
		if v.at.variable == "" && !filepath.IsAbs(v.text) {
			file, _ := a.files.At(v.at.line)
			*to = filepath.Join(filepath.Dir(file), v.text)
		}
		return nil
	}
	f.canon = func() string { return written } // the hash is the same on nodes that have their files in other directories
	return f
}
