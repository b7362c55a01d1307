package cluster

import (
	"cmp"
	"fmt"

	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/ring"
)

// heirsOf returns the ring that names the heir of each partition that m holds in v. It returns nil if m is nil or has no heirs.
func (r *rings) heirsOf(v *view, m *member) (*ring.Table, error) {
	if m == nil || m.Gateway {
		return nil, nil
	}
	useZones := roles.KnowZones(v.gossiped)
	var others []heirs.Holder
	for _, id := range v.table.Members() {
		if id != m.ID {
			others = append(others, v.asHolder(v.member(id), useZones))
		}
	}
	if m.speaks(7) { // a node of an older release replicates to all others
		others = heirs.Of(v.asHolder(m, useZones), others)
	}
	if len(others) == 0 {
		return nil, nil
	}
	seats := map[ring.Member]ring.Member{}
	for _, h := range others {
		seats[h.ID] = h.Seat
	}
	table, err := r.table(seats)
	if err != nil {
		return nil, fmt.Errorf("ring of the heirs of %s: %w", m.ID, err)
	}
	return table, nil
}

// asHolder describes m for the choice of heirs.
func (v *view) asHolder(m *member, useZones bool) heirs.Holder {
	h := heirs.Holder{ID: m.ID, Seat: cmp.Or(v.seats[m.ID], m.Seat, m.ID), Domain: m.Domain}
	if useZones {
		h.Zone = m.Zone
	}
	return h
}
