package peers

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/cluster/internal/roles"
	"github.com/noriahq/noria/ring"
)

// HeirsOf returns the ring that names the heir of each partition that m holds in v. It returns nil if m is nil or has no heirs.
func (d *Directory) HeirsOf(v *View, m *Member) (*ring.Table, error) {
	if m == nil || m.Gateway {
		return nil, nil
	}
	useZones := roles.KnowZones(v.Gossiped)
	var others []heirs.Holder
	for _, id := range v.Table.Members() {
		if id != m.ID {
			others = append(others, v.asHolder(v.Member(id), useZones))
		}
	}
	if m.Speaks(7) { // a node of an older release replicates to all others
		others = heirs.Of(v.asHolder(m, useZones), others)
	}
	if len(others) == 0 {
		return nil, nil
	}
	seats := map[ring.Member]ring.Member{}
	for _, h := range others {
		seats[h.ID] = h.Seat
	}
	table, err := d.heirRings.table(seats)
	if err != nil {
		return nil, fmt.Errorf("ring of the heirs of %s: %w", m.ID, err)
	}
	return table, nil
}

// asHolder describes m for the choice of heirs.
func (v *View) asHolder(m *Member, useZones bool) heirs.Holder {
	h := heirs.Holder{ID: m.ID, Seat: cmp.Or(v.seats[m.ID], m.Seat, m.ID), Domain: m.Domain}
	if useZones {
		h.Zone = m.Zone
	}
	return h
}

// rings computes the ring tables of views. With few members, each takes half a millisecond. It is safe for concurrent use.
type rings struct {
	mu      sync.Mutex
	builder *ring.Builder // guarded by mu
}

// table returns the ring table of the members with the given seats.
func (r *rings) table(seats map[ring.Member]ring.Member) (*ring.Table, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.builder.SeatedTable(seats)
}
