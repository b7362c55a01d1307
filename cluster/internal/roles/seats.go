package roles

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
)

// Seats returns the seat (ring position) of each holder that is neither leaving nor replaced by a
// successor. If all leave, it includes all.
func Seats(members []gossip.Member) map[ring.Member]ring.Member {
	var holders, targets []gossip.Member
	for _, m := range members {
		if m.Gateway {
			continue
		}
		holders = append(holders, m)
		if !m.Draining && !isSucceeded(members, m) {
			targets = append(targets, m)
		}
	}
	if len(targets) == 0 {
		targets = holders
	}
	slices.SortFunc(targets, byAge)
	seats, taken := map[ring.Member]ring.Member{}, map[ring.Member]bool{}
	for _, m := range targets {
		seat := seatOf(m)
		if taken[seat] { // for example, a node is back under its name, and its successor has that seat
			seat = spareSeat(m)
		}
		seats[m.ID], taken[seat] = seat, true
	}
	return seats
}

func seatOf(m gossip.Member) ring.Member { return cmp.Or(m.Seat, m.ID) }

// spareSeat is unique to this process, because no ID has a line break.
func spareSeat(m gossip.Member) ring.Member {
	return ring.Member("\n" + strconv.FormatUint(m.IncarnationID(), 36))
}

// NewSeat returns ElectionState.Seat for a candidate (a gateway) that is being promoted to holder. ""
// means its own ID.
func NewSeat(members []gossip.Member, self gossip.Member) ring.Member {
	if slices.ContainsFunc(members, func(m gossip.Member) bool { return m.Seat == self.ID }) {
		return spareSeat(self)
	}
	return ""
}

// Offered returns the seat of a holder that names self as its successor, and whether there is one.
func Offered(members []gossip.Member, self gossip.Member) (ring.Member, bool) {
	run := self.IncarnationID()
	for _, m := range members {
		if m.Successor == run && !m.Gateway {
			return seatOf(m), true
		}
	}
	return "", false
}

// successorOf returns m's named successor, if it has taken m's seat or still can.
func successorOf(members []gossip.Member, m gossip.Member) (gossip.Member, bool) {
	if m.Successor == 0 {
		return gossip.Member{}, false
	}
	for _, o := range members {
		if !o.Draining && (o.Candidate || !o.Gateway && seatOf(o) == seatOf(m)) && o.IncarnationID() == m.Successor {
			return o, true
		}
	}
	return gossip.Member{}, false
}

func isSucceeded(members []gossip.Member, m gossip.Member) bool {
	next, ok := successorOf(members, m)
	return ok && !next.Candidate
}

// Successor returns the member to take self's seat, or false if there is no candidate or self is
// surplus. fixed is as in Wanted.
//
// Retiring holders that see each other choose different candidates; after a collision, one chooses
// again. An offer that can still be accepted is never withdrawn, so two nodes never take one seat.
func Successor(members []gossip.Member, self gossip.Member, fixed int) (gossip.Member, bool) {
	if next, ok := successorOf(members, self); ok {
		return next, true
	}
	holders := staying(members)
	slices.SortFunc(holders, byAge)
	surplus := holders[:max(0, len(holders)-Wanted(members, fixed))]
	if self.Successor == 0 && slices.ContainsFunc(surplus, func(m gossip.Member) bool { return m.ID == self.ID }) {
		return gossip.Member{}, false
	}
	spread, ahead := newSpread(), 0
	for _, m := range holders {
		switch next, ok := successorOf(members, m); {
		case m.ID == self.ID:
		case ok:
			spread.add(next)
		case !m.Retiring:
			spread.add(m)
		case m.ID < self.ID: // it chooses too
			ahead++
		}
	}
	pool := free(members)
	if len(pool) <= ahead {
		return gossip.Member{}, false
	}
	slices.SortFunc(pool, func(a, b gossip.Member) int { return byAge(b, a) })
	for range ahead {
		spread.pick(&pool)
	}
	return spread.pick(&pool), true
}
