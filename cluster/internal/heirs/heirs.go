// Package heirs chooses the holders that keep a holder's replicas.
//
// Each heir costs a message per tick with changes, so a holder has only one. Among three holders it
// has up to two, and a ring divides its partitions between them. A partition's heir is then also
// its next target, so failover fetches nothing.
//
// The processes of a bad release crash together, so the newer half of the holders have their heirs in
// the older half. That covers any wave that leaves the older holders a quorum, without knowing where
// it begins. Only the order of start times counts, so heirs change only when the holders do.
//
// Nodes need not agree on the choice for safety: a target queries all holders for replicas.
package heirs

import (
	"cmp"
	"math"
	"slices"

	"github.com/noriahq/noria/ring"
)

// A Holder is a node that may hold partitions.
type Holder struct {
	ID     ring.Member
	Seat   ring.Member // its name on the ring, which a successor inherits
	Domain string      // its failure domain; "" is a domain of its own
	Zone   string      // "" if unknown
	Boot   uint64      // its start time

	// Position is the first sort key of the holders, and Seat the second. If it is unrelated to
	// Boot, each holder finds an heir nearby, so that a join or a leave changes few others.
	Position uint64
}

// smallCluster is the largest holder count with several heirs.
const smallCluster = 3

// Of returns self's heirs, regardless of onRing's order. There are none only if self is alone.
//
// Heirs are in another domain if possible; several zones replace domains. Among those, a holder of
// the newer half gets one of the older half, if there is any. Each holder backs up one other, unless
// one domain has more than half of the holders, whose replicas the rest then split as evenly as these
// rules allow.
//
// If self is off the ring, as when leaving, it gets the heirs it would have in its successor's
// place, so it copies nothing before the handoff.
func Of(self Holder, onRing []Holder) []Holder {
	all := slices.DeleteFunc(slices.Clone(onRing), func(h Holder) bool { return h.ID == self.ID })
	domains := domainsOf(append(all, self))
	if rest := slices.DeleteFunc(slices.Clone(all),
		func(h Holder) bool { return h.Seat == self.Seat }); domains.hasChoice(self, rest, all) {
		all = rest
	}
	all = append(all, self)
	slices.SortFunc(all, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(a.Position, b.Position), cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.ID, b.ID))
	})
	c := newCircle(all, domains)
	at := slices.Index(all, self)
	if len(all) > smallCluster {
		return []Holder{all[c.match()[at]]}
	}
	var heirs []Holder
	for i, h := range all {
		if c.mayBeHeir(i, at) {
			heirs = append(heirs, h)
		}
	}
	return heirs
}

// A domain is a zone or a host. The zero value is shared with nobody.
type domain struct{ zone, host string }

// A domainMap has the domain that each holder's replicas should leave.
type domainMap map[ring.Member]domain

// domainsOf returns the holders' zones if there are several, and otherwise their hosts. A holder
// without a zone is in that of another holder on its host. If there is none, its host counts as a
// zone.
func domainsOf(all []Holder) domainMap {
	zones, zoneOfHost := map[string]bool{}, map[string]string{}
	for _, h := range all {
		if h.Zone != "" {
			zones[h.Zone], zoneOfHost[h.Domain] = true, max(h.Zone, zoneOfHost[h.Domain])
		}
	}
	delete(zoneOfHost, "")
	d := make(domainMap, len(all))
	for _, h := range all {
		d[h.ID] = domain{host: h.Domain}
		if zone := cmp.Or(h.Zone, zoneOfHost[h.Domain]); zone != "" && len(zones) > 1 {
			d[h.ID] = domain{zone: zone}
		}
	}
	return d
}

// hasChoice reports whether the subset some offers self as safe an heir as the full list all does.
func (d domainMap) hasChoice(self Holder, some, all []Holder) bool {
	isApart := func(h Holder) bool { return !d.shared(self, h) }
	return len(some) > 0 && slices.ContainsFunc(some, isApart) == slices.ContainsFunc(all, isApart)
}

func (d domainMap) shared(a, b Holder) bool { return d[a.ID] != domain{} && d[a.ID] == d[b.ID] }

// A circle has holders in the order of their positions. Its methods name them by their indexes.
type circle []place

// A place has what decides whether one holder may back up another.
type place struct {
	domain     domain // zero if all holders share it
	isNewer    bool   // it started after half of the holders
	needsOlder bool   // it is newer, and an older holder is outside its domain
}

// MedianBoot returns the latest start time in the older half of boots, which it sorts. If there are
// none, no start time is later than the result.
func MedianBoot(boots []uint64) uint64 {
	if len(boots) == 0 {
		return math.MaxUint64
	}
	slices.Sort(boots)
	return boots[(len(boots)-1)/2]
}

func newCircle(holders []Holder, domains domainMap) circle {
	boots := make([]uint64, len(holders))
	for i, h := range holders {
		boots[i] = h.Boot
	}
	median := MedianBoot(boots)
	hasDomains := slices.ContainsFunc(holders, func(h Holder) bool { return !domains.shared(h, holders[0]) })
	c := make(circle, len(holders))
	for i, h := range holders {
		c[i].isNewer = h.Boot > median
		if hasDomains {
			c[i].domain = domains[h.ID]
		}
	}
	for i, p := range c {
		c[i].needsOlder = p.isNewer && slices.ContainsFunc(c, func(o place) bool { return !o.isNewer && o.isApart(p) })
	}
	return c
}

func (p place) isApart(o place) bool { return p.domain == domain{} || p.domain != o.domain }

func (c circle) mayBeHeir(heir, of int) bool {
	return heir != of && c[heir].isApart(c[of]) && !(c[of].needsOlder && c[heir].isNewer)
}

// match returns the heir of each holder. It matches near neighbors first, so that a join or a leave
// changes little elsewhere. If nothing forbids it, the heir of each holder is the next one.
func (c circle) match() []int {
	n := len(c)
	heirOf, load, waiting := make([]int, n), make([]int, n), make([]int, n)
	for i := range n {
		heirOf[i], waiting[i] = -1, i
	}
	for distance := 1; distance < n && len(waiting) > 0; distance++ {
		waiting = slices.DeleteFunc(waiting, func(i int) bool {
			if next := (i + distance) % n; load[next] == 0 && c.mayBeHeir(next, i) {
				heirOf[i], load[next] = next, 1
			}
			return heirOf[i] >= 0
		})
	}
	// For the holders still waiting, every eligible heir is taken.
	waiting = slices.DeleteFunc(waiting, func(i int) bool { return c.trade(i, heirOf, load) })
	for _, i := range waiting {
		heirOf[i] = c.leastLoaded(i, load)
		load[heirOf[i]]++
	}
	return heirOf
}

// trade tries to give i another holder's heir, that holder a third one's, and so on, until one takes
// an unused heir. It finds the shortest such chain (an augmenting path).
func (c circle) trade(i int, heirOf, load []int) bool {
	givesTo := map[int]int{i: -1}
	for queue := []int{i}; len(queue) > 0; queue = queue[1:] {
		taker := queue[0]
		if free := c.leastLoaded(taker, load); load[free] == 0 {
			load[free] = 1
			for ; taker >= 0; taker = givesTo[taker] {
				heirOf[taker], free = free, heirOf[taker]
			}
			return true
		}
		for distance := 1; distance < len(c); distance++ {
			o := (taker + distance) % len(c)
			if _, isQueued := givesTo[o]; !isQueued && heirOf[o] >= 0 && c.mayBeHeir(heirOf[o], taker) {
				givesTo[o], queue = taker, append(queue, o)
			}
		}
	}
	return false
}

// leastLoaded returns i's nearest eligible heir with the fewest replicas.
func (c circle) leastLoaded(i int, load []int) int {
	best := -1
	for distance := 1; distance < len(load); distance++ {
		if o := (i + distance) % len(load); c.mayBeHeir(o, i) && (best < 0 || load[o] < load[best]) {
			best = o
		}
	}
	return best
}
