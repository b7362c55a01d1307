package commands

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/gateway"
	"github.com/noriahq/noria/transport/shed"
)

// front has the settings of the simplest gateway: one upstream, and one limit for each client. Anything else needs a
// policy.
type front struct {
	upstream *url.URL // nil for none
	limit    bucket.Limit
	key      string

	balancers []string      // networks of load balancers that speak the PROXY protocol
	idle      time.Duration // how long a client's connection is kept without a request
}

// flagBalancers is the flag of front.balancers.
const flagBalancers = "proxy-protocol-from"

// addFront defines the flags of f.
func addFront(in cli.Section, f *front) {
	in.Add("upstream", "upstream", "`URL` to which the gateway forwards admitted requests, if no policy has routes", cli.Of(&f.upstream, "url", "", policy.ParseUpstream))
	in.Add("limit", "limit", "`LIMIT` of --upstream for each client", cli.Of(&f.limit, "limit", "100/s burst 200", bucket.ParseLimit))
	in.Add("key", "key", "`KEY` that identifies the clients of --upstream: client.ip or header.NAME", cli.Of(&f.key, "key", "client.ip", clientKey))
	in.Add(flagBalancers, "proxy_protocol_from", "`NETWORK` of TCP load balancers whose connections to --http begin with the PROXY protocol (v1 or v2), so that client.ip is their client; several with commas or repeated, such as 10.0.0.0/8; from others it is refused", &cli.List{To: &f.balancers, Parse: network, Kind: "networks"})
	in.Add("client-idle", "client_idle", "`TIME` for which the gateway keeps an idle connection of a client; must be longer than that of a load balancer in front of it, such as 620s for Google Cloud's", cli.Of(&f.idle, "duration", "2m", cli.Duration(time.Second, 24*time.Hour)))
}

// network reads a network or an address.
func network(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil {
		return s, nil
	}
	if _, err := netip.ParsePrefix(s); err != nil {
		return "", errors.New("want a network such as 10.0.0.0/8, or an address")
	}
	return s, nil
}

// clientKey parses the key that distinguishes clients.
func clientKey(s string) (string, error) {
	name, ok := strings.CutPrefix(s, "header.")
	switch {
	case s == "client.ip":
	case !ok:
		return "", errors.New("want client.ip or header.NAME such as header.X-Api-Key")
	case !httpguts.ValidHeaderFieldName(name):
		return "", errors.New("want a header's name such as header.X-Api-Key")
	case strings.EqualFold(name, "Host"):
		return "", errors.New("want a header that identifies the client: Host names the target of a request")
	}
	return s, nil
}

// policy returns f as a policy.
func (f front) policy() (*policy.Policy, error) {
	return policy.Parse("--upstream", fmt.Appendf(nil, `
limits:
  client: {key: [%q], limit: %q}
routes:
  all: {path: /, upstreams: [%q], limits: [client]}
`, f.key, f.limit, f.upstream), nil)
}

// policyOf returns the policy of a node with the settings s, or nil if it has none.
func policyOf(s settings) (*policy.Policy, error) {
	if s.front.upstream == nil {
		return s.policy, nil
	}
	if s.policy != nil && len(s.policy.Routes) > 0 {
		return nil, cli.Usagef("--upstream is %s and the policy has routes: want one of them", s.front.upstream.Redacted())
	}
	p, err := s.front.policy()
	if err != nil {
		return nil, cli.Usagef("--upstream: %w", err)
	}
	return p, nil
}

// hashOf returns the hash of p, 0 for none.
func hashOf(p *policy.Policy) uint64 {
	if p == nil {
		return 0
	}
	return p.Hash
}

// goBy publishes the hash of p, the node's new policy, and logs warnings about probable mistakes in it. p may be nil.
func (s *server) goBy(p *policy.Policy) {
	s.inForce.usePolicy(hashOf(p))
	if p == nil {
		return
	}
	for _, doubt := range p.Doubts() {
		s.log.Warn("the policy has a probable mistake", "node", s.settings.name, "what", doubt)
	}
}

// proxies reports whether p has routes with upstreams.
func proxies(p *policy.Policy) bool {
	return p != nil && len(p.Routes) > 0 && len(p.Routes[0].Upstreams) > 0
}

// gatewayPort declares --http. It returns nil if the policy has nothing to forward.
func (s *server) gatewayPort() (Protocol, error) {
	if !proxies(s.policy) {
		return nil, nil //nolint:nilnil // the port stays closed
	}
	config := gateway.Config{
		Policy: s.policy, Limiter: s.counted("gateway"), Wrap: s.traces.Upstream, Logger: s.log, BodyMemory: s.settings.bounds.bodyMemory,
		Crowded: s.intake.gate.IsCrowded,
	}
	config.BodyDir, config.BodyFiles = placeBodies(s.settings.bounds.bodyFiles, s.log.With("node", s.settings.name))
	if file := s.settings.accessLog; file != "" {
		var err error
		if config.AccessLog, err = openLog(file); err != nil {
			return nil, cli.Usagef("--access-log: %w", err)
		}
	}
	g, err := gateway.New(config)
	if err != nil {
		return nil, err
	}
	s.gateway = g
	if s.settings.tls.cert != "" {
		if s.locks.public.Pair, err = certs.New(certs.Config{CertFile: s.settings.tls.cert, KeyFile: s.settings.tls.key, Logger: s.log}); err != nil {
			return nil, err
		}
	}
	return HTTP{
		Routes: []Route{{Access: Anyone, Entry: shed.Gateway, AnySite: true, Handler: g}},
		Server: func(h http.Handler) *http.Server {
			server := gateway.NewServer(g.Readable(h), s.log)
			server.IdleTimeout = s.settings.front.idle
			server.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: s.settings.bounds.streams}
			return server
		},
	}, nil
}

// tlsFiles are the certificate of the gateway.
type tlsFiles struct{ cert, key string }

// addTLS defines the flags of t.
func addTLS(in cli.Section, t *tlsFiles) {
	in.Path("tls-cert", "tls_cert", "`FILE` with the certificates of the gateway, PEM; it speaks TLS then, and reads the file again when it changes", &t.cert)
	in.Path("tls-key", "tls_key", "`FILE` with the private key of --tls-cert, PEM", &t.key)
}

// check returns an error if only one of the files is set.
func (t tlsFiles) check() error {
	if (t.cert == "") != (t.key == "") {
		return cli.Usagef("want both --tls-cert and --tls-key, or none")
	}
	return nil
}
