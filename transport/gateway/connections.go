package gateway

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/textfile"
	"github.com/noriahq/noria/transport/certs"
)

// defaultUpstreamIdle is the idle timeout of upstream connections. Some servers close them after 5
// seconds, losing any request sent at that moment.
const defaultUpstreamIdle = 4 * time.Second

// connections holds the upstream transports of one route.
type connections struct {
	plain      *http.Transport // HTTP/1.1, or HTTP/2 over TLS
	h2c        *http.Transport // HTTP/2 without TLS
	clientCert *certs.Pair     // may be nil
}

// newConnections returns transports that time out response headers but not bodies.
func newConnections(c Config, route *policy.Route) (*connections, error) {
	var unencrypted http.Protocols
	unencrypted.SetUnencryptedHTTP2(true)
	all := &connections{plain: newTransport(c, route), h2c: newTransport(c, route)}
	all.h2c.Protocols = &unencrypted
	config, err := all.tlsConfig(c, route.UpstreamTLS)
	if err != nil {
		return nil, fmt.Errorf("%w: route %s: upstream_tls: %w", ErrConfig, route.Name, err)
	}
	all.plain.TLSClientConfig = config
	return all, nil
}

func newTransport(c Config, route *policy.Route) *http.Transport {
	return &http.Transport{
		DialContext:           c.Dial,
		ForceAttemptHTTP2:     true,
		MaxIdleConns:          1024,
		MaxIdleConnsPerHost:   512, // the default of 2 would make nearly every request dial
		IdleConnTimeout:       cmp.Or(route.UpstreamIdle, defaultUpstreamIdle),
		TLSHandshakeTimeout:   10 * time.Second,
		ResponseHeaderTimeout: route.Timeout,
		DisableCompression:    true, // preserve the encoding that the client requested
	}
}

// tlsConfig returns nil for the default configuration. It also sets c.clientCert.
func (c *connections) tlsConfig(config Config, t policy.UpstreamTLS) (*tls.Config, error) {
	if t == (policy.UpstreamTLS{}) {
		return nil, nil
	}
	made := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.Name}
	if t.CA != "" {
		b, err := os.ReadFile(t.CA)
		if err != nil {
			return nil, err
		}
		if made.RootCAs, err = certs.Pool(textfile.UTF8(b)); err != nil {
			return nil, fmt.Errorf("%s: %w", t.CA, err)
		}
	}
	if t.Cert != "" || t.Key != "" {
		pair, err := certs.New(certs.Config{CertFile: t.Cert, KeyFile: t.Key, Logger: config.Logger})
		if err != nil {
			return nil, err
		}
		c.clientCert, made.GetClientCertificate = pair, pair.ShowServer
	}
	return made, nil
}

// RoundTrip implements http.RoundTripper. It also supports the scheme h2c.
func (c *connections) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "h2c" {
		res, err := roundTripAbortable(handshakeTransport{c.plain}, r)
		if err != nil && strings.Contains(err.Error(), `malformed HTTP response "\x00\x00`) { // an HTTP/2 frame
			err = fmt.Errorf("%w: the upstream supports only HTTP/2; use h2c:// instead of http://", err)
		}
		return res, err
	}
	out, to := *r, *r.URL
	to.Scheme, out.URL = "http", &to
	res, err := c.h2c.RoundTrip(&out)
	if res != nil {
		res.Request = r
	}
	return res, err
}

// CloseIdleConnections applies to both transports.
func (c *connections) CloseIdleConnections() {
	c.plain.CloseIdleConnections()
	c.h2c.CloseIdleConnections()
}

// Certificates returns the lifetimes of the client certificates presented to upstreams, by route name.
func (g *Gateway) Certificates() map[string]certs.Lifetime {
	all := map[string]certs.Lifetime{}
	for route, s := range g.rules.Load().backends {
		if pair := s.transport.clientCert; pair != nil {
			all[route.Name] = pair.Lifetime()
		}
	}
	return all
}
