package core

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// historyMessage returns a message with the largest values in all optional fields.
func historyMessage() *Message {
	l := bucket.Limit{Window: bucket.Sliding, Burst: 1 << 53, Per: bucket.MaxBan, Ban: bucket.Ban{First: bucket.MaxBan, Max: bucket.MaxBan}}
	key := strings.Repeat("k", bucket.MaxKey)
	return &Message{Kind: Handoff, Parts: []Parcel{{
		LostTerm: maxTerm,
		States: []store.State{{
			Key: key, Limit: l, Debt: l.Burst, Left: l.Per, Steps: strings.Repeat("s", store.MaxStepBytes),
			Penalty: store.Penalty{
				BannedFor: bucket.MaxBan, StrikesFor: 2 * bucket.MaxBan, ExemptFor: bucket.MaxBan, Strikes: math.MaxInt32,
			},
		}},
		Reserved: []store.Reserved{{
			Key: key, ID: "id", Limit: l, Cost: l.Burst, Round: math.MaxUint64, Left: time.Hour,
			MaxRefund: l.Burst, Debt: l.Burst, Charged: l.Burst, Step: math.MaxUint64, EarlierRefund: l.Burst,
		}},
	}}}
}

func TestSizeEstimatesCoverOptionalFields(t *testing.T) {
	pl, limits := &historyMessage().Parts[0], &limitTable{}
	if got, most := len(limits.appendState(nil, &pl.States[0])), stateSize(&pl.States[0]); got > most {
		t.Errorf("a state has %d bytes, estimated %d", got, most)
	}
	if got, most := len(limits.appendReservation(nil, &pl.Reserved[0])), reservedSize(&pl.Reserved[0]); got > most {
		t.Errorf("a reservation has %d bytes, estimated %d", got, most)
	}
	var state, reservation codec
	state.state(&pl.States[0], new(true))
	reservation.limits = state.limits // its bucket comes first
	reservation.reservation(&pl.Reserved[0])
	if len(state.b) > stateSize(&pl.States[0]) || len(reservation.b) > reservedSize(&pl.Reserved[0]) {
		t.Errorf("with tags, a state has %d bytes and a reservation %d, which is more than estimated", len(state.b), len(reservation.b))
	}
}
