package store

import (
	"math/bits"

	"github.com/noriahq/noria/bucket"
)

// maxExactWaivers bounds exact waivers, about 200 bytes each. Further keys get approximate ones. A
// waiver is debt beyond a lowered burst: see bucket.Waiver.
const maxExactWaivers = 1 << 18

// An approximate waiver needs no extra memory: the record stores only its bit length, which rounds
// it up. Refill pays it off in one step, once the bucket has been full long enough.
//
// Decisions under the lowered limit are unaffected. If the burst grows again, the caller keeps its
// tokens but may wait longer for more. Rounding up preserves the guarantees in bucket/proofs.go.

// The lowest bits of record.tag store the approximate waiver.
const (
	waiverBits = 6
	waiverMask = 1<<waiverBits - 1
)

func (r *record) approxWaiver() int64 { return min(int64(1)<<(r.tag&waiverMask)-1, bucket.MaxDebt) }

func (r *record) setApproxWaiver(p *bucket.Plan, w bucket.Waiver) {
	r.tag = r.entryTag() | uint32(bits.Len64(uint64(w.Units)))
	r.bucket.KeepOwing(p, w)
}

// The methods below require the shard lock.

func (xs *extraTable) waiverOf(i int, r *record) bucket.Waiver {
	if x := xs.find(i, r); x != nil {
		return x.waived
	}
	return r.bucket.Waived(r.approxWaiver())
}

func (xs *extraTable) setWaiver(i int, r *record, w bucket.Waiver) {
	if r.bits&hasExtras == 0 && (w.Units == 0 || xs.waivers.Load() >= maxExactWaivers) {
		r.setApproxWaiver(xs.plans.at(r.plan()), w)
		return
	}
	x := xs.ensure(i, r)
	switch had := x.waived.Units > 0; {
	case w.Units > 0 && !had:
		xs.waivers.Add(1)
	case w.Units == 0 && had:
		xs.waivers.Add(-1)
	}
	x.waived = w
}

// payWaiver pays the waiver from the refill that r's full bucket could not use.
func (xs *extraTable) payWaiver(now bucket.Instant, i int, r *record) {
	w := xs.waiverOf(i, r)
	if left := w.Pay(now, xs.plans.at(r.plan()), r.bucket); left.Units == 0 || left != w && r.bits&hasExtras != 0 {
		xs.setWaiver(i, r, left)
	}
}

// refundWithWaiver refunds up to units of a reservation, and returns how many it refunded. most is
// a lower bound on the debt since the reservation, including waived units. first is how many of the
// units go to the waiver first.
//
// Without the reservation, the waiver would be lower by first and the debt by the rest, and the
// refill of a full bucket would have paid off the waiver.
func (xs *extraTable) refundWithWaiver(now bucket.Instant, i int, r *record, units, most, first int64) int64 {
	units = min(units, most)
	w, plan := xs.waiverOf(i, r), xs.plans.at(r.plan())
	if w.Units == 0 {
		return r.bucket.Credit(now, plan, units)
	}
	own := r.bucket.Credit(now, plan, countedPart(units, most, first, w.Units))
	paid := min(units-own, w.Units)
	w.Units -= paid
	xs.setWaiver(i, r, w)
	return own + paid
}

// countedPart returns how many of refundWithWaiver's units go to the debt that is not waived.
func countedPart(units, most, first, waived int64) int64 {
	return min(units-min(first, waived, units), max(most-waived, 0))
}
