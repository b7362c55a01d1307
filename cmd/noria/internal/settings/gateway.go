package settings

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http/httpproxy"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
)

// Gateway configures a proxy with one upstream and one per-client limit. Anything more needs a policy.
type Gateway struct {
	Upstream *url.URL // nil for none
	limit    bucket.Limit
	key      string
	proxies  []string // trusted networks, or noProxies

	// flags are those that only --upstream uses.
	flags map[string]interface{ IsSet() bool }

	Balancers []string      // networks that use the PROXY protocol
	Idle      time.Duration // client idle timeout

	Proxy string // the egress proxy for https upstreams: a URL, ProxyFromEnvironment, or ""
}

// ProxyFromEnvironment makes Gateway.Proxy follow HTTPS_PROXY.
const ProxyFromEnvironment = "env"

// ProxyFunc returns the egress proxy of upstream requests, or nil for none. It honors NO_PROXY.
func (f Gateway) ProxyFunc(getenv func(string) string) func(*http.Request) (*url.URL, error) {
	c := httpproxy.Config{HTTPSProxy: f.Proxy, NoProxy: cmp.Or(getenv("NO_PROXY"), getenv("no_proxy"))}
	if f.Proxy == ProxyFromEnvironment {
		c.HTTPSProxy = proxyVariable(getenv)
	}
	if c.HTTPSProxy == "" {
		return nil
	}
	proxyOf := c.ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return proxyOf(r.URL) }
}

func proxyVariable(getenv func(string) string) string {
	return cmp.Or(getenv("HTTPS_PROXY"), getenv("https_proxy"))
}

// UnusedProxy describes an upstream of p to which HTTPS_PROXY would apply, if no egress proxy is
// chosen. It returns "" otherwise.
func (f Gateway) UnusedProxy(p *policy.Policy, getenv func(string) string) string {
	proxyOf := Gateway{Proxy: ProxyFromEnvironment}.ProxyFunc(getenv)
	if f.Proxy != "" || proxyOf == nil {
		return ""
	}
	for _, r := range p.Routes {
		for _, u := range r.Upstreams {
			if proxy, _ := proxyOf(&http.Request{URL: u}); proxy != nil {
				return fmt.Sprintf("HTTPS_PROXY is set, but route %s connects to %s directly; "+
					"set gateway.upstream_proxy or serve's --upstream-proxy to env to use the proxy, or add the host to NO_PROXY", r.Name, u.Host)
			}
		}
	}
	return ""
}

// ErrProxyVariable is wrapped by the error of CheckProxy.
var ErrProxyVariable = errors.New("gateway.upstream_proxy or serve's --upstream-proxy is env")

// CheckProxy returns an error if HTTPS_PROXY should be used, but is unusable. It never quotes the
// value: even the host of a malformed URL can be part of a password.
func (f Gateway) CheckProxy(getenv func(string) string) error {
	value := proxyVariable(getenv)
	switch {
	case f.Proxy != ProxyFromEnvironment:
		return nil
	case value == "":
		return cli.Usagef("%w, but HTTPS_PROXY is not set; set it in the node's environment, or remove that setting to connect directly", ErrProxyVariable)
	case !strings.Contains(value, "://"):
		value = "http://" + value // as package httpproxy does
	}
	u, err := url.Parse(value)
	// An unescaped /, ? or # in the credentials ends the host early, and leaves the @ behind it.
	if err == nil && u.Hostname() != "" && slices.Contains([]string{"http", "https", "socks5", "socks5h"}, u.Scheme) &&
		!strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return nil
	}
	return cli.Usagef("%w, but HTTPS_PROXY is not a valid proxy URL; "+
		"use a URL such as http://proxy.internal:3128, and percent-encode special characters in its credentials, such as %% as %%25", ErrProxyVariable)
}

func parseProxy(s string) (string, error) {
	u, err := url.Parse(s)
	switch {
	case s == "" || s == ProxyFromEnvironment:
	case err != nil || u.Host == "" || !slices.Contains([]string{"http", "https", "socks5"}, u.Scheme):
		return "", errors.New("expected env, or a URL such as http://proxy.internal:3128")
	case u.User != nil:
		return "", errors.New("other users can read flags, so put a URL with credentials into HTTPS_PROXY, and use env")
	}
	return s, nil
}

// FlagBalancers is the flag for Gateway.Balancers.
const FlagBalancers = "proxy-protocol-from"

const (
	flagProxies = "trusted-proxies"
	noProxies   = "none" // an empty variable would be ignored
)

// AddGateway defines the flags of f.
func AddGateway(in cli.Section, f *Gateway) {
	limit, key := cli.Of(&f.limit, "limit", "100/s burst 200", bucket.ParseLimit), cli.Of(&f.key, "key", "client.ip", parseClientKey)
	proxies := &cli.List{To: &f.proxies, Parse: parseTrustedProxy, Kind: "networks"}
	f.flags = map[string]interface{ IsSet() bool }{"limit": limit, "key": key, flagProxies: proxies}
	in.Add("upstream", "upstream", "upstream `URL` for admitted requests, instead of a policy",
		cli.Of(&f.Upstream, "url", "", policy.ParseUpstream))
	in.Add("limit", "limit", "per-client `LIMIT` for --upstream", limit)
	in.Add("key", "key", "`KEY` that identifies --upstream clients: client.ip or header.NAME", key)
	in.Add(flagProxies, "trusted_proxies",
		"`NETWORK` of the load balancers whose X-Forwarded-For names --upstream clients, or none; "+
			"required for client.ip beyond loopback; comma-separated or repeated", proxies)
	in.Add(FlagBalancers,
		"proxy_protocol_from",
		"load balancer `NETWORK`, such as 10.0.0.0/8, whose --http connections use the PROXY protocol (v1 or v2) to set client.ip; PROXY headers from elsewhere are rejected; comma-separated or repeated",
		&cli.List{
			To: &f.Balancers, Parse: parseNetwork, Kind: "networks",
		})
	in.Add("upstream-proxy", "upstream_proxy",
		"egress proxy `URL` for https upstreams, or env for HTTPS_PROXY; hosts in NO_PROXY are exempt",
		cli.Of(&f.Proxy, "url", "", parseProxy))
	in.Add("client-idle", "client_idle",
		"`TIME` the gateway keeps idle client connections open; must exceed your load balancer's idle timeout (use 620s on Google Cloud)",
		cli.Of(&f.Idle, "duration", "2m", cli.Duration(time.Second, 24*time.Hour)))
}

func parseNetwork(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil {
		return s, nil
	}
	if _, err := netip.ParsePrefix(s); err != nil {
		return "", errors.New("expected a network such as 10.0.0.0/8, or an address")
	}
	return s, nil
}

func parseTrustedProxy(s string) (string, error) {
	if s == noProxies {
		return s, nil
	}
	return parseNetwork(s)
}

func parseClientKey(s string) (string, error) {
	name, ok := strings.CutPrefix(s, "header.")
	switch {
	case s == "client.ip":
	case !ok:
		return "", errors.New("expected client.ip or header.NAME such as header.X-Api-Key")
	case !httpguts.ValidHeaderFieldName(name):
		return "", errors.New("expected a header name such as header.X-Api-Key")
	case strings.EqualFold(name, "Host"):
		return "", errors.New("expected a header that identifies the client: Host identifies the server")
	}
	return s, nil
}

// TLSFiles are the certificate of the gateway.
type TLSFiles struct{ Cert, Key string }

func addTLS(in cli.Section, t *TLSFiles) {
	in.Path("tls-cert", "tls_cert", "PEM certificate `FILE` that enables TLS on the gateway; reloaded on change", &t.Cert)
	in.Path("tls-key", "tls_key", "PEM private key `FILE` for --tls-cert", &t.Key)
}

func (t TLSFiles) check() error {
	if (t.Cert == "") != (t.Key == "") {
		return cli.Usagef("--tls-cert and --tls-key must be set together")
	}
	return nil
}
