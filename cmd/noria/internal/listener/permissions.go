package listener

import (
	"net"
	"net/http"
	"net/netip"

	"github.com/noriahq/noria/internal/port/bearer"
)

// SeesKeys reports whether the caller may see keys and caller names. With NeedsAdmin, that takes an
// admin or read-only token; otherwise, a local request.
func (k *Guard) SeesKeys(r *http.Request) bool {
	if k.NeedsAdmin {
		_, _, ok := bearer.Operator(r)
		return ok
	}
	return isLocal(r)
}

// MayChange reports whether the caller may change limits and API keys. That takes a writable admin
// token, or a local request if the node has no authentication.
func (k *Guard) MayChange(r *http.Request) bool {
	if k.NeedsAdmin || k.Admins != nil || k.GuardsCallers {
		return bearer.Admin(r)
	}
	return isLocal(r)
}

// WhyNot explains why MayChange is false and how to fix it, or returns "".
func (k *Guard) WhyNot(r *http.Request) string {
	const setUp = `start the node with --admin-token-file FILE (one name and token per line); "noria config init --tls" generates this file`
	switch _, isReadOnly, _ := bearer.Operator(r); {
	case k.MayChange(r):
		return ""
	case isReadOnly:
		return "the token is read-only"
	case k.Admins != nil:
		return "an admin token is required"
	case k.NeedsAdmin:
		return "this node has --admin-needs-token but no admin tokens: " + setUp
	case !isLocal(r):
		return "this node has no admin tokens, so it accepts this request only locally, through localhost or a loopback address: " + setUp
	default:
		return "this node authenticates its callers, so changes require an admin token, but none is configured: " + setUp
	}
}

// SenderName returns the name for the audit history: the admin token's, or "anonymous at ADDRESS",
// which no token can have.
func SenderName(r *http.Request) string {
	if name, _, ok := bearer.Operator(r); ok {
		return name
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return "anonymous at an unknown address"
	}
	return "anonymous at " + from.Addr().Unmap().String()
}

// isLocal requires a loopback source and Host header.
func isLocal(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback() && isLoopbackHost(r.Host)
}

// isDNSRebinding detects a loopback source with another Host header.
func isDNSRebinding(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err != nil || from.Addr().Unmap().IsLoopback() && !isLoopbackHost(r.Host)
}

// isLoopbackHost accepts no name but localhost, to prevent DNS rebinding.
func isLoopbackHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}
