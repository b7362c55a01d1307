package middleware

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/admit/clientip"
)

// ByIP returns a KeyFunc whose key is the client's address, such as 192.0.2.1. An IPv6 /64 counts
// as one client, such as 2001:db8::.
//
// Behind proxies, pass their addresses or networks, such as "10.0.0.0/8". The client is then the
// last address in X-Forwarded-For that is not among them. That header is ignored from anyone else,
// because clients can forge it.
//
// ByIP panics if an argument is not valid, or trusts every client, as 0.0.0.0/0 does.
// IPConfig.KeyFunc returns an error instead.
func ByIP(trustedProxies ...string) KeyFunc {
	return must(IPConfig{TrustedProxies: trustedProxies}.KeyFunc())
}

// IPConfig configures keys by client address. See ByIP.
type IPConfig struct {
	// TrustedProxies are the addresses and networks whose Header is trusted. A Unix socket peer
	// counts as 127.0.0.1.
	TrustedProxies []string

	// Header has the client's address: X-Forwarded-For (the default), Forwarded, or a header with one address, such as
	// CF-Connecting-IP or CloudFront-Viewer-Address. It requires TrustedProxies.
	Header string

	// IPv6Bits is the length of the IPv6 prefix that counts as one client, from 1 to 128. Default: 64.
	IPv6Bits int

	// Log receives one warning per cause if clients probably share a proxy's address, or can choose
	// their own. Default: slog.Default().
	Log *slog.Logger
}

// KeyFunc returns the KeyFunc that c describes. An error wraps ErrConfig.
func (c IPConfig) KeyFunc() (KeyFunc, error) {
	proxies, err := c.proxies()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	log := cmp.Or(c.Log, slog.Default())
	if proxies.TrustsPublicNetwork() {
		// A proxy replaces a single address, which is safe if clients cannot go around it. It only appends to a list.
		if proxies.ReadsList() {
			return nil, fmt.Errorf("%w: the trusted proxies %q include the clients, which could choose their address in %s; "+
				"list only your own proxies' networks, such as 10.0.0.0/8", ErrConfig, c.TrustedProxies, proxies.Header)
		}
		log.Warn("clients can choose their own address, because the trusted proxies include them: list only your own proxies",
			"trusted", c.TrustedProxies)
	}
	return (&clientip.Keyer{Proxies: proxies, Log: log}).Key, nil
}

// proxies validates c, and applies its defaults.
func (c IPConfig) proxies() (none clientip.Proxies, _ error) {
	switch {
	case c.IPv6Bits < 0 || c.IPv6Bits > 128:
		return none, fmt.Errorf("IPv6Bits is %d; expected 1 to 128, or 0 for 64", c.IPv6Bits)
	case c.Header != "" && !httpguts.ValidHeaderFieldName(c.Header):
		return none, fmt.Errorf("header %q: expected a name such as X-Real-IP", c.Header)
	case c.Header != "" && len(c.TrustedProxies) == 0:
		return none, fmt.Errorf("header %s is read only from TrustedProxies, which is empty; add your proxies' networks", c.Header)
	}
	networks := make([]netip.Prefix, len(c.TrustedProxies))
	for i, text := range c.TrustedProxies {
		if a, err := netip.ParseAddr(text); err == nil {
			networks[i] = netip.PrefixFrom(a, a.BitLen())
		} else if networks[i], err = netip.ParsePrefix(text); err != nil {
			return none, fmt.Errorf("trusted proxy %q: expected an address, or a network such as 10.0.0.0/8", text)
		}
	}
	return clientip.New(networks, cmp.Or(c.Header, clientip.ForwardedFor), cmp.Or(c.IPv6Bits, 64)), nil
}
