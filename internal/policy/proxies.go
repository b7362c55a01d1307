package policy

import (
	"math"
	"net/netip"
	"slices"
	"strings"
)

// checkProxies rejects trusted_proxies that let any client choose its address.
func (a *builder) checkProxies() {
	p := a.policy
	if !CoversStrangers(p.TrustedProxies) {
		return
	}
	can := []string{"spoof client.ip with " + p.ClientHeader}
	if h := p.Identities.Header; h != nil {
		can = append(can, "impersonate any caller of any tier with "+h.ID)
	}
	a.addErrorIn("trusted_proxies", "trusted_proxies includes addresses of untrusted clients, who can then %s; list only your own proxies",
		strings.Join(can, ", and "))
}

// AddressUser names a limit or scheduler of r that tells clients apart by their address, such as
// "limit ip", or returns "". Anonymous callers' addresses stand in for their identity.
func (r *Route) AddressUser() string {
	readsAddress := func(parts []part, when *condition, admitsAnonymous bool) bool {
		return when != nil && when.reads("client.ip") || slices.ContainsFunc(parts, func(p part) bool {
			return p.attr == clientIP || admitsAnonymous && (p.attr == identityID || p.attr == identityOrg || p.attr == identityAttribute)
		})
	}
	for _, l := range r.Limits {
		amount, _ := l.amountFor(l.anonymous)
		if readsAddress(l.parts, l.when, !r.DenyAnonymous && amount.Burst > 0) {
			return "limit " + l.Name
		}
	}
	if s := r.Scheduler; s != nil && readsAddress(s.tenant, s.low, !r.DenyAnonymous) {
		return "scheduler " + s.Name
	}
	return ""
}

// CoversStrangers reports whether networks are wide enough to include untrusted hosts: at least
// 1/128 of IPv4 or 1/4096 of IPv6, excluding private networks.
func CoversStrangers(networks []netip.Prefix) bool {
	var share4, share6 float64
	for i, n := range networks {
		n = unmapPrefix(n)
		covered := func(o netip.Prefix) bool { return isWithin(n, unmapPrefix(o)) }
		if slices.ContainsFunc(privateNetworks(), covered) || slices.ContainsFunc(networks[:i], covered) {
			continue
		}
		share := math.Pow(2, -float64(n.Bits()))
		if n.Addr().Is4() {
			share4 += share
		} else {
			share6 += share
		}
	}
	return share4 >= 1./128 || share6 >= 1./4096
}

func unmapPrefix(n netip.Prefix) netip.Prefix {
	if n.Addr().Is4In6() && n.Bits() >= 96 {
		return netip.PrefixFrom(n.Addr().Unmap(), n.Bits()-96)
	}
	return n
}

func isWithin(n, o netip.Prefix) bool { return n.Bits() >= o.Bits() && o.Contains(n.Addr()) }

func privateNetworks() []netip.Prefix {
	var all []netip.Prefix
	for _, s := range []string{
		"10.0.0.0/8", "127.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7", "fe80::/10",
	} {
		all = append(all, netip.MustParsePrefix(s))
	}
	return all
}
