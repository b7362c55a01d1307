package policy

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/policy/strict"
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

func parseUpstreamHost(s string) (string, error) {
	if s == "" || strings.ContainsAny(s, "/@*") || !httpguts.ValidHostHeader(s) {
		return "", errors.New("expected keep, or a host such as shop.example.com")
	}
	return s, nil
}

func parseHealthHost(s string) (string, error) {
	if _, err := parseUpstreamHost(s); err != nil || s == KeepHost {
		return "", errors.New("expected a host that the upstream serves, such as shop.example.com")
	}
	return s, nil
}

func parseServerName(s string) (string, error) {
	if strings.HasPrefix(s, "*") {
		return "", errors.New("expected a single name such as models.internal")
	}
	return parseHost(s)
}

func (a *builder) upstreamTLSFields(r *Route) ([]field, func(position)) {
	t := &r.UpstreamTLS
	table := []field{
		a.resolvedPathField("ca", "PEM CA bundle for verifying upstreams (default: system CAs)", &t.CA),
		a.resolvedPathField("cert", "PEM client certificate file, for mTLS to upstreams", &t.Cert),
		a.resolvedPathField("key", "PEM private key file for cert", &t.Key),
		scalarField("name", "expected name in upstream certificates (default: the URL's host)",
			valueSpec{kind: "host", maxBytes: maxHost}, &t.Name, "", parseServerName),
	}
	return table, func(at position) {
		if (t.Cert == "") != (t.Key == "") {
			a.addErrorf(at, "routes.%s.upstream_tls requires both cert and key, or neither", r.Name)
		}
	}
}

// resolvedPathField resolves a path against the policy's directory, or the working directory if an
// environment variable sets it.
func (a *builder) resolvedPathField(name, usage string, to *string) field {
	written := ""
	f := scalarField(name, usage, valueSpec{kind: "path"}, to, "", strict.Text)
	f.setScalar = func(v value) error {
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
	f.canon = func() string { return written } // keeps the hash independent of the directory
	return f
}
