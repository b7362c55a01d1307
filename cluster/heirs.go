package cluster

import (
	"fmt"

	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/ring"
)

// heirsOf returns the ring that names the heir of each partition that m holds in v. It returns nil if m is nil or has no heirs.
func (r *rings) heirsOf(v *view, m *member) (*ring.Table, error) {
	if m == nil || m.Gateway {
		return nil, nil
	}
	var others []heirs.Holder
	for _, id := range v.table.Members() {
		if id != m.ID {
			others = append(others, v.member(id).asHolder())
		}
	}
	if m.speaks(7) { // a node of an older release replicates to all others
		others = heirs.Of(m.asHolder(), others)
	}
	if len(others) == 0 {
		return nil, nil
	}
	ids := make([]ring.Member, len(others))
	for i := range others {
		ids[i] = others[i].ID
	}
	table, err := r.table(ids)
	if err != nil {
		return nil, fmt.Errorf("ring of the heirs of %s: %w", m.ID, err)
	}
	return table, nil
}

// asHolder describes m for the choice of heirs.
func (m *member) asHolder() heirs.Holder { return heirs.Holder{ID: m.ID, Seat: m.ID} }
