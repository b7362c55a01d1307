package auth

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/internal/policy"
)

// A forwardedAttr is an attribute of the original request that the proxy must send in a header.
//
// Unlike an evaluation error, a missing header does not make a condition true. It is missing from
// every sub-request, so a limit for one path would reject the whole site.
type forwardedAttr struct {
	variables []string // of keys and conditions
	headers   []string // alternatives
	fallback  string   // the value that limits see without the headers

	limit  string      // the route's first limit that reads it
	logged atomic.Bool // a missing header was logged
}

func allForwardedAttrs(clientHeader string) []*forwardedAttr {
	address := []string{clientHeader}
	if clientHeader == forwardedFor {
		address = append(address, realIP)
	}
	return []*forwardedAttr{
		{variables: []string{"client.ip"}, headers: address, fallback: "the proxy's address for all clients"},
		{
			variables: []string{"path", "segment", "query"}, headers: []string{forwardedURI, originalURI},
			fallback: "the path / without a query",
		},
		{variables: []string{"method"}, headers: []string{forwardedMethod, originalMethod}, fallback: "the sub-request's own method"},
		{variables: []string{"host"}, headers: []string{forwardedHost}, fallback: "the sub-request's own Host"},
	}
}

// attrsUsedBy returns the attributes that route's limits read.
func attrsUsedBy(route *policy.Route, clientHeader string) (all []*forwardedAttr) {
	for _, n := range allForwardedAttrs(clientHeader) {
		if i := slices.IndexFunc(route.Limits, func(l *policy.Limit) bool { return slices.ContainsFunc(n.variables, l.Uses) }); i >= 0 {
			n.limit = route.Limits[i].Name
			all = append(all, n)
		}
	}
	return all
}

// headerIn returns the first of n's headers that h has, or "".
func (n *forwardedAttr) headerIn(h http.Header) string {
	for _, name := range n.headers {
		if h.Get(name) != "" {
			return name
		}
	}
	return ""
}

// warnMissing logs, once each, the required attributes that r lacks.
func (s *authRoute) warnMissing(r *http.Request, trusted bool, logger *slog.Logger) {
	for _, n := range s.attrs {
		if trusted && n.headerIn(r.Header) != "" || n.logged.Swap(true) {
			continue
		}
		want := "configure the proxy to set " + strings.Join(n.headers, " or ")
		if !trusted {
			want += ", and add its address to trusted_proxies"
		}
		logger.Warn("a sub-request lacks a header that a limit needs", "route", s.route.Name, "peer", r.RemoteAddr,
			"err", fmt.Sprintf("limit %s sees %s; %s", n.limit, n.fallback, want))
	}
}

// warnUntrusted logs once if an untrusted sender sets forwarding headers.
func (rs *rules) warnUntrusted(r *http.Request, logger *slog.Logger) {
	for _, n := range rs.attrs {
		if name := n.headerIn(r.Header); name != "" && !rs.warned.Swap(true) {
			logger.Warn("ignored forwarding headers of an untrusted sub-request", "peer", r.RemoteAddr,
				"err", name+" came from an address that is not in trusted_proxies, so keys and conditions see that address as the client, the "+
					"path / without a query, and the sub-request's own method and Host")
			return
		}
	}
}
