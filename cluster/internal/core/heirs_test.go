package core

import (
	"github.com/noriahq/noria/cluster/internal/heirs"
	"github.com/noriahq/noria/ring"
)

// heirsAmong returns the heirs that a node chooses among the members of the ring.
func heirsAmong(onRing []ring.Member, self ring.Member) (chosen []ring.Member) {
	holders := make([]heirs.Holder, len(onRing))
	for i, id := range onRing {
		holders[i] = heirs.Holder{ID: id, Seat: id}
	}
	for _, h := range heirs.Of(heirs.Holder{ID: self, Seat: self}, holders) {
		chosen = append(chosen, h.ID)
	}
	return chosen
}
