package roles

import (
	"cmp"
	"maps"
	"slices"

	"github.com/noriahq/noria/cluster/gossip"
)

// A holderSpread counts holders by zone and by failure domain. A holder with neither is assumed to
// fail independently.
type holderSpread struct {
	useZones       bool
	zones, domains map[string]int // unknown zones count as one, so that pick does not favor them
	total          int
}

func newSpread() *holderSpread {
	return &holderSpread{useZones: true, zones: map[string]int{}, domains: map[string]int{}}
}

func (s *holderSpread) add(m gossip.Member) {
	s.total++
	s.zones[m.Zone]++
	if m.Domain != "" {
		s.domains[m.Domain]++
	}
}

// survivesLoss reports whether a quorum survives losing any one zone or domain.
func (s *holderSpread) survivesLoss() bool {
	return 2*largest(s.domains) < s.total && (!s.useZones || 2*largest(s.zones) < s.total)
}

// largest returns the highest count that has a name, and at least 1.
func largest(counts map[string]int) int {
	most := 1
	for name, count := range counts {
		if name != "" {
			most = max(most, count)
		}
	}
	return most
}

// pick moves the first member of the least used zone, then domain, from the non-empty pool to s.
func (s *holderSpread) pick(pool *[]gossip.Member) gossip.Member {
	best := 0
	for i := range *pool {
		a, b, byZone := &(*pool)[i], &(*pool)[best], 0
		if s.useZones {
			byZone = s.zones[a.Zone] - s.zones[b.Zone]
		}
		if cmp.Or(byZone, s.domains[a.Domain]-s.domains[b.Domain]) < 0 {
			best = i
		}
	}
	m := (*pool)[best]
	*pool = slices.Delete(*pool, best, best+1)
	s.add(m)
	return m
}

// complete returns the members of the pool with which s survives a loss, and changes neither. It
// returns false if no number of holders helps, as with two domains.
func (s *holderSpread) complete(pool []gossip.Member) (more []gossip.Member, ok bool) {
	trial, left := *s, slices.Clone(pool)
	trial.zones, trial.domains = maps.Clone(s.zones), maps.Clone(s.domains)
	for !trial.survivesLoss() {
		if len(left) == 0 || len(more) > s.total {
			return nil, false
		}
		more = append(more, trial.pick(&left))
	}
	return more, true
}
