package door

import (
	"net"
	"net/http"
	"net/netip"

	"github.com/noriahq/noria/transport/bearer"
)

// SeesKeys reports whether the caller may see keys and the names of callers. Any caller with an admin's token is allowed, also
// with one for reading only. Unless NeedsAdmin is set, so is any caller on this machine.
func (k *Lock) SeesKeys(r *http.Request) bool {
	if k.NeedsAdmin {
		_, _, ok := bearer.Operator(r)
		return ok
	}
	return isLocal(r)
}

// MayChange reports whether the caller may change limits and API keys. That takes an admin's token that is not for reading only.
// A node that asks nobody for credentials allows it to callers on this machine.
func (k *Lock) MayChange(r *http.Request) bool {
	if k.NeedsAdmin || k.Admins != nil || k.GuardsCallers {
		return bearer.Admin(r)
	}
	return isLocal(r)
}

// WhyNot returns the reason why the caller may change nothing, with the way out. It returns "" if MayChange is true.
func (k *Lock) WhyNot(r *http.Request) string {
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

// SenderName returns the name under which the changes of r are recorded: the name of its admin's token, or else a word and the caller's
// address. No token can have a name of the second kind.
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

// isLocal reports whether r comes from this machine, and names it as its host.
func isLocal(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback() && isHere(r.Host)
}

// misled reports whether r comes from this machine but names another host, as a request does after DNS rebinding.
func misled(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err != nil || from.Addr().Unmap().IsLoopback() && !isHere(r.Host)
}

// isHere reports whether host is a loopback address or localhost. Other names are not accepted, because a web page
// can make a browser resolve its own name to this machine (DNS rebinding).
func isHere(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}
