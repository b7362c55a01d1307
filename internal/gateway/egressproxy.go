package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
)

// useEgressProxy makes t tunnel through the proxies that proxyOf selects. It begins TLS with an https
// proxy itself, because net/http would use the upstream's name, CAs, client certificate and protocols.
func useEgressProxy(t *http.Transport, proxyOf func(*http.Request) (*url.URL, error)) {
	var secure sync.Map // of the addresses of https proxies, to their host names
	t.OnProxyConnectResponse = checkTunnel
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		proxy, err := proxyOf(r)
		if proxy == nil || proxy.Scheme != "https" {
			return proxy, err
		}
		plain := &url.URL{Scheme: "http", User: proxy.User, Host: net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), "443"))}
		secure.Store(plain.Host, proxy.Hostname())
		return plain, err
	}
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, to string) (net.Conn, error) {
		c, err := dial(ctx, network, to)
		if name, isSecure := secure.Load(to); isSecure && err == nil {
			return beginTLS(ctx, c, name.(string))
		}
		return c, err
	}
}

func beginTLS(ctx context.Context, c net.Conn, name string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	secure := tls.Client(c, &tls.Config{ServerName: name, MinVersion: tls.VersionTLS12})
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = c.Close() // the handshake's error matters
		return nil, err
	}
	return secure, nil
}

// checkTunnel names an egress proxy's rejection, for which net/http reports only the status text.
func checkTunnel(_ context.Context, proxy *url.URL, _ *http.Request, res *http.Response) error {
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("the egress proxy %s responded to CONNECT with status %d", proxy.Host, res.StatusCode)
	}
	return nil
}
