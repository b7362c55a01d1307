package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/gateway/resolver"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/internal/ratelog"
	"github.com/noriahq/noria/internal/textfile"
)

// defaultUpstreamIdle is the idle timeout of upstream connections. Some servers close them after 5
// seconds, losing any request sent at that moment.
const defaultUpstreamIdle = 4 * time.Second

const (
	maxIdleConns     = 512 // per host; the default of 2 would make nearly every request dial
	dialTimeout      = 5 * time.Second
	handshakeTimeout = 10 * time.Second
)

// connections has the settings of one route's upstream connections.
type connections struct {
	config     Config
	route      *policy.Route
	tls        *tls.Config // nil for the default
	clientCert *certs.Pair // may be nil
}

func newConnections(c Config, route *policy.Route) (_ *connections, err error) {
	all := &connections{config: c, route: route}
	if all.tls, err = all.tlsConfig(c, route.UpstreamTLS); err != nil {
		return nil, fmt.Errorf("%w: route %s: upstream_tls: %w", ErrConfig, route.Name, err)
	}
	return all, nil
}

// connect implements upstream.Config.Connect.
func (c *connections) connect(u *policy.Upstream, address string) upstream.Transport {
	return &hostConnections{
		maxAge: c.config.intervals.connectionAge, timeout: c.route.Timeout,
		newLane: func(isHTTP1Only bool) *lane { return &lane{Transport: c.newTransport(u.URL, address, isHTTP1Only)} },
	}
}

// newTransport returns a transport without a timeout for responses, which a roundTrip has.
func (c *connections) newTransport(u *url.URL, address string, isHTTP1Only bool) *http.Transport {
	t := &http.Transport{
		DialContext:         c.config.Dial,
		Protocols:           new(http.Protocols),
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     cmp.Or(c.route.UpstreamIdle, defaultUpstreamIdle),
		TLSClientConfig:     c.tls.Clone(),
		TLSHandshakeTimeout: handshakeTimeout,
		DisableCompression:  true, // preserve the encoding that the client requested

		// Canceling a request does not end an HTTP/2 write that is blocked on the socket.
		HTTP2: &http.HTTP2Config{WriteByteTimeout: max(c.route.Timeout, handshakeTimeout)},
	}
	t.Protocols.SetHTTP1(u.Scheme != "h2c" || isHTTP1Only)
	t.Protocols.SetUnencryptedHTTP2(u.Scheme == "h2c" && !isHTTP1Only)
	t.Protocols.SetHTTP2(u.Scheme == "https" && !isHTTP1Only)
	if address != "" {
		t.DialContext = func(ctx context.Context, network, to string) (net.Conn, error) {
			if host, port, _ := net.SplitHostPort(to); strings.EqualFold(host, u.Hostname()) { // and not the proxy
				to = net.JoinHostPort(address, port)
			}
			return c.config.Dial(ctx, network, to)
		}
	}
	if u.Scheme == "https" && c.config.Proxy != nil { // without a tunnel, the proxy would route by the Host header, which a client may choose
		useEgressProxy(t, c.config.Proxy)
	}
	return t
}

// newDialer returns the default Config.Dial.
func newDialer(names *resolver.Resolver, logger *slog.Logger) socket.Dial {
	warn, dialer := ratelog.New(logger), &net.Dialer{KeepAlive: 30 * time.Second}
	return socket.Dialer(names.Dialer(dialer.DialContext, dialTimeout, func(host string, err error) {
		warn.Log("upstream lookup failed; keeping its addresses", err.Error(), "upstream", host)
	}))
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
