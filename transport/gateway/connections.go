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

// upstreamIdle is the time for which an idle connection to an upstream is kept by default. Some servers close idle
// connections after only 5 seconds, and a request that arrives at that moment is lost.
const upstreamIdle = 4 * time.Second

// connections are the connections to the upstreams of one route.
type connections struct {
	plain *http.Transport // HTTP/1.1, or HTTP/2 if it was negotiated by TLS
	h2c   *http.Transport // HTTP/2 without TLS
	pair  *certs.Pair     // client certificate for upstreams; nil for none
}

// newConnections returns the connections of route. They limit the time until an answer begins, but not its duration.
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

// newTransport returns a transport without TLS settings.
func newTransport(c Config, route *policy.Route) *http.Transport {
	return &http.Transport{
		DialContext:           c.Dial,
		ForceAttemptHTTP2:     true,
		MaxIdleConns:          1024,
		MaxIdleConnsPerHost:   512, // a route has few hosts; with the default of 2 nearly every request would open a connection
		IdleConnTimeout:       cmp.Or(route.UpstreamIdle, upstreamIdle),
		TLSHandshakeTimeout:   10 * time.Second,
		ResponseHeaderTimeout: route.Timeout,
		DisableCompression:    true, // the client has to get the encoding that it asked for
	}
}

// tlsConfig returns the TLS configuration for t, or nil for the default. It also sets c.pair.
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
		c.pair, made.GetClientCertificate = pair, pair.ShowServer
	}
	return made, nil
}

// RoundTrip implements http.RoundTripper. It also supports the scheme h2c.
func (c *connections) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "h2c" {
		res, err := c.plain.RoundTrip(r)
		if err != nil && strings.Contains(err.Error(), `malformed HTTP response "\x00\x00`) { // a frame of HTTP/2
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

// CloseIdleConnections closes the connections without a request.
func (c *connections) CloseIdleConnections() {
	c.plain.CloseIdleConnections()
	c.h2c.CloseIdleConnections()
}

// Certificates returns the lifetimes of the client certificates that the gateway presents to upstreams, by the names of
// their routes.
func (g *Gateway) Certificates() map[string]certs.Lifetime {
	all := map[string]certs.Lifetime{}
	for route, s := range g.rules.Load().sites {
		if pair := s.transport.pair; pair != nil {
			all[route.Name] = pair.Lifetime()
		}
	}
	return all
}
