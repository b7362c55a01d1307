package peers

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/ring"
)

// HeirOf returns the member that keeps the replica of p for its target, or "" if there is none. In
// a cluster of three holders, the first call for each target builds a ring.
func (v *View) HeirOf(p ring.Partition) (ring.Member, error) {
	return v.heirAmong(v.heirSeats(v.Member(v.Table.Target(p))), p)
}

// HeirTo returns the partitions whose replica this node keeps.
func (v *View) HeirTo() ([]ring.Partition, error) {
	self, seatsOf := v.Members[v.Self].ID, map[ring.Member]map[ring.Member]ring.Member{}
	for _, m := range v.Holding {
		if seats := v.heirSeats(m); seats[self] != "" {
			seatsOf[m.ID] = seats
		}
	}
	var parts []ring.Partition
	for i := range v.Table.Params().Partitions {
		p := ring.Partition(i)
		heir, err := v.heirAmong(seatsOf[v.Table.Target(p)], p)
		if err != nil {
			return nil, err
		}
		if heir == self {
			parts = append(parts, p)
		}
	}
	return parts, nil
}

// heirAmong picks p's heir from the heirSeats of its target.
func (v *View) heirAmong(seats map[ring.Member]ring.Member, p ring.Partition) (ring.Member, error) {
	target := v.Table.Target(p)
	if len(seats) < 2 {
		for id := range seats {
			return id, nil
		}
		return "", nil
	}
	table, err := v.heirTables.get(target, seats, v.Table.Params())
	if err != nil {
		return "", fmt.Errorf("ring of the heirs of %s: %w", target, err)
	}
	return table.Target(p), nil
}

// heirSeats returns the seat (ring position) of each heir of m, which may be nil.
func (v *View) heirSeats(m *Member) map[ring.Member]ring.Member {
	if m == nil || m.Gateway {
		return nil
	}
	var others []heirs.Holder
	for _, o := range v.Holding {
		// If all holders leave, they keep their heirs, so that any quorum can restart the cluster.
		if _, isOnRing := v.Table.Index(o.ID); o.ID != m.ID && (isOnRing || len(v.Table.Members()) == 0) {
			others = append(others, v.asHolder(o))
		}
	}
	others = heirs.Of(v.asHolder(m), others)
	seats := map[ring.Member]ring.Member{}
	for _, h := range others {
		seats[h.ID] = h.Seat
	}
	return seats
}

func (v *View) asHolder(m *Member) heirs.Holder {
	seat := cmp.Or(v.seats[m.ID], m.Seat, m.ID)
	position := ring.Hash(string(seat)) // names often sort by age
	return heirs.Holder{ID: m.ID, Seat: seat, Domain: m.Domain, Zone: m.Zone, Boot: m.Boot, Position: position}
}

// heirTables caches the heir rings of one view. It has its own builders, so that a lookup never delays the next view.
type heirTables struct {
	mu       sync.Mutex
	byHolder map[ring.Member]*ring.Table // guarded by mu
}

func (h *heirTables) get(holder ring.Member, seats map[ring.Member]ring.Member, params ring.Params) (*ring.Table, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if table := h.byHolder[holder]; table != nil {
		return table, nil
	}
	builder, err := ring.NewBuilder(params)
	if err != nil {
		return nil, err
	}
	table, err := builder.SeatedTable(seats)
	if err != nil {
		return nil, err
	}
	if h.byHolder == nil {
		h.byHolder = map[ring.Member]*ring.Table{}
	}
	h.byHolder[holder] = table
	return table, nil
}
