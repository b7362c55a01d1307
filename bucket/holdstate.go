package bucket

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/internal/steps"
)

// Between stores, each hold is a Reserved whose ID identifies the charge and the attempt. A node of an older version
// treats it as a reservation that is never settled, so its charge stays. The fields mean:
//
//   - Least: the most that a refund can return. If Undone is set, the amount that the refund returned.
//   - Settled: the charge is final.
//   - Undone without Least: the attempt gave up its hold.
//
// For a Sync charge, the message that replicates the charge also carries its holds. The message that replicates a
// refund also carries the end of the last hold.

// holdPrefix begins the ID of a Reserved that is a hold. The Round of a hold is holdRound, which is higher than any
// round of a reservation. If the charge was for a reservation, the round of the reservation is added.
const (
	holdPrefix = "\x00="
	holdRound  = 1 << 62
)

// isHold reports whether r is a hold.
func (r *Reserved) isHold() bool { return r.Round >= holdRound && strings.HasPrefix(r.ID, holdPrefix) }

// A holdState is a hold as stores exchange it. Only encode and decodeHold convert between it and a Reserved.
type holdState struct {
	key     string
	name    uint64 // of the charge
	attempt Attempt
	cost    int64         // tokens
	round   uint64        // of the request's reservation, 0 for none
	left    time.Duration // until the attempt counts as successful
	take    steps.Name    // under a sliding window

	isFinal, isGivenUp bool
	givenBack          int64 // units that the refund returned, if isGivenUp
	refundable, debt   int64 // otherwise, the most units that a refund can return, and the bucket's debt
}

// encode returns h as a Reserved under the limit l.
func (h *holdState) encode(l Limit) Reserved {
	id := binary.BigEndian.AppendUint64(make([]byte, 0, 24), h.name)
	id = binary.BigEndian.AppendUint64(id, h.attempt.Asker)
	id = binary.BigEndian.AppendUint64(id, h.attempt.Number)
	r := Reserved{
		Key: h.key, ID: holdPrefix + base64.RawURLEncoding.EncodeToString(id), Limit: l, Cost: h.cost, Round: holdRound + h.round, Left: h.left,
		Step: uint64(h.take),
	}
	switch {
	case h.isFinal:
		r.Settled, r.Charged = true, h.cost
	case h.isGivenUp:
		r.Undone, r.Least = true, h.givenBack
	default:
		r.Least, r.Debt = h.refundable, h.debt
	}
	return r
}

// decodeHold returns the hold in r, for which isHold is true. ok is false if its ID is malformed.
func decodeHold(r *Reserved) (h holdState, ok bool) {
	id, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(r.ID, holdPrefix))
	if err != nil || len(id) != 24 {
		return h, false
	}
	h = holdState{key: r.Key, name: binary.BigEndian.Uint64(id), cost: r.Cost, round: r.Round - holdRound, left: r.Left, take: steps.Name(r.Step)}
	h.attempt = Attempt{Asker: binary.BigEndian.Uint64(id[8:]), Number: binary.BigEndian.Uint64(id[16:])}
	switch {
	case r.Settled:
		h.isFinal = true
	case r.Undone:
		h.isGivenUp, h.givenBack = true, r.Least
	default:
		h.refundable, h.debt = r.Least, r.Debt
	}
	return h, true
}
