package gateway

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/gateway/upstream"
)

// UpstreamRequests returns the number of requests sent to each upstream of the current policy,
// sorted by route, upstream and status. Counts survive reloads that keep both names.
func (g *Gateway) UpstreamRequests() []figures.UpstreamRequests {
	var all []figures.UpstreamRequests
	for route, upstreams := range g.rules.Load().trackers() {
		isSame := func(a, b *upstream.Server) bool { return a.Name == b.Name } // the addresses of an upstream are adjacent
		for _, u := range slices.CompactFunc(slices.Clone(upstreams.Pool().Servers()), isSame) {
			for status, n := range u.Counters.All() {
				all = append(all, figures.UpstreamRequests{Route: route, Upstream: u.Name, Status: status, Count: n})
			}
		}
	}
	slices.SortFunc(all, func(a, b figures.UpstreamRequests) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Upstream, b.Upstream), cmp.Compare(a.Status, b.Status))
	})
	return all
}
