package commands

import (
	"net"
	"net/http"
	"net/netip"

	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/console"
)

// newConsole returns the console of s's node.
func (s *server) newConsole() (*console.Console, error) {
	return console.New(console.Config{Node: s.node, Admin: s.isAdmin, Logger: s.log.With("node", s.settings.name)})
}

// isAdmin reports whether the caller may see keys and take their tokens. Any caller with an admin's token is allowed. If neither
// --admin-token-file nor --admin-needs-token is set, so is any caller on this machine.
func (s *server) isAdmin(r *http.Request) bool {
	if g := &s.settings.guards; g.admin.tokens != "" || g.needsAdmin {
		return bearer.Admin(r)
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback() && isHere(r.Host)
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
