package auth

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy"
)

// A need is a part of the original request that limits read, and that the proxy has to send in a header.
//
// If the header is missing, a condition does not count as true, as one that fails does. The header is then missing in all
// sub-requests, so a limit for one path would refuse the requests of the whole site.
type need struct {
	variables []string // of keys and conditions
	headers   []string // any of them has the part
	instead   string   // the value that limits see without the headers

	limit  string      // the first limit of the route that reads the part
	logged atomic.Bool // a sub-request without the headers was logged
}

// allNeeds returns all parts that a proxy sends in headers. The argument is the policy's client_header.
func allNeeds(clientHeader string) []*need {
	address := []string{clientHeader}
	if clientHeader == forwardedFor {
		address = append(address, realIP)
	}
	return []*need{
		{variables: []string{"client.ip"}, headers: address, instead: "the proxy's address for all clients"},
		{variables: []string{"path", "segment", "query"}, headers: []string{forwardedURI, originalURI}, instead: "the path / without a query"},
		{variables: []string{"method"}, headers: []string{forwardedMethod, originalMethod}, instead: "the sub-request's own method"},
		{variables: []string{"host"}, headers: []string{forwardedHost}, instead: "the sub-request's own Host"},
	}
}

// needsOf returns the parts that the limits of route read.
func needsOf(route *policy.Route, clientHeader string) (all []*need) {
	for _, n := range allNeeds(clientHeader) {
		if i := slices.IndexFunc(route.Limits, func(l *policy.Limit) bool { return slices.ContainsFunc(n.variables, l.Uses) }); i >= 0 {
			n.limit = route.Limits[i].Name
			all = append(all, n)
		}
	}
	return all
}

// headerIn returns the first of n's headers that h has, or "".
func (n *need) headerIn(h http.Header) string {
	for _, name := range n.headers {
		if h.Get(name) != "" {
			return name
		}
	}
	return ""
}

// warnMissing logs each part that the limits of s read and that r lacks, once. The argument trusted is set if r comes from a
// trusted proxy.
func (s *site) warnMissing(r *http.Request, trusted bool, logger *slog.Logger) {
	for _, n := range s.needs {
		if trusted && n.headerIn(r.Header) != "" || n.logged.Swap(true) {
			continue
		}
		want := "configure the proxy to set " + strings.Join(n.headers, " or ")
		if !trusted {
			want += ", and add its address to trusted_proxies"
		}
		logger.Warn("a sub-request lacks a header that a limit needs", "route", s.route.Name, "peer", r.RemoteAddr,
			"err", fmt.Sprintf("limit %s sees %s; %s", n.limit, n.instead, want))
	}
}

// warnUntrusted logs, once, that r describes an original request but did not come from a trusted proxy.
func (rs *rules) warnUntrusted(r *http.Request, logger *slog.Logger) {
	for _, n := range rs.needs {
		if name := n.headerIn(r.Header); name != "" && !rs.warned.Swap(true) {
			logger.Warn("ignored forwarding headers of an untrusted sub-request", "peer", r.RemoteAddr,
				"err", name+" came from an address that is not in trusted_proxies, so keys and conditions see that address as the client, the "+
					"path / without a query, and the sub-request's own method and Host")
			return
		}
	}
}
