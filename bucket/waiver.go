package bucket

import (
	"math/bits"

	"github.com/noriahq/noria/bucket/limit"
)

// waiversMost is the maximum number of keys with an exact waiver, some 200 bytes each. If there are more, a key gets
// a rough waiver.
const waiversMost = 1 << 18

// A rough waiver needs no memory besides the record. The record stores only the bit length of the waived units, and the
// largest number of that bit length counts as waived. Refill pays all of a rough waiver at once, after the bucket has
// been full for long enough.
//
// Under the lowered limit, the answers are the same as with an exact waiver. If the limit gets a larger burst again,
// the caller keeps the tokens in its bucket, but may have to wait longer for more. A rough waiver is never less than
// the exact one, so the claims of package limit hold.

// The lowest bits of record.tag store the rough waiver.
const (
	waiverBits = 6
	waiverMask = 1<<waiverBits - 1
)

// roughWaiver returns the units of r's rough waiver, or 0.
func (r *record) roughWaiver() int64 { return min(int64(1)<<(r.tag&waiverMask)-1, limit.MaxDebt) }

// setRoughWaiver stores w as the rough waiver of r, which is under p.
func (r *record) setRoughWaiver(p *limit.Plan, w limit.Waiver) {
	r.tag = r.entryTag() | uint32(bits.Len64(uint64(w.Units)))
	r.bucket.KeepOwing(p, w)
}

// The caller of each method below has locked the shard.

// waiverOf returns the waiver of r, in shard i.
func (xs *extraTable) waiverOf(i int, r *record) limit.Waiver {
	if x := xs.find(i, r); x != nil {
		return x.waived
	}
	return r.bucket.Waived(r.roughWaiver())
}

// setWaiver stores w as the waiver of r, in shard i.
func (xs *extraTable) setWaiver(i int, r *record, w limit.Waiver) {
	if r.bits&hasExtras == 0 && (w.Units == 0 || xs.waivers.Load() >= waiversMost) {
		r.setRoughWaiver(xs.plans.at(r.plan()), w)
		return
	}
	x := xs.open(i, r)
	switch had := x.waived.Units > 0; {
	case w.Units > 0 && !had:
		xs.waivers.Add(1)
	case w.Units == 0 && had:
		xs.waivers.Add(-1)
	}
	x.waived = w
}

// payWaiver pays the waiver of r, in shard i, with the refill that r's full bucket could not use until now. A rough
// waiver is paid all at once.
func (xs *extraTable) payWaiver(now Instant, i int, r *record) {
	w := xs.waiverOf(i, r)
	if left := w.Pay(now, xs.plans.at(r.plan()), r.bucket); left.Units == 0 || left != w && r.bits&hasExtras != 0 {
		xs.setWaiver(i, r, left)
	}
}

// giveWithWaiver gives units of a reservation back to r, in shard i. It returns how many of them were still missing.
// The argument most is a lower bound on the bucket's debt since the reservation, including waived units. The argument
// first is how many of the units were waived.
//
// Without the reservation, the waiver would be lower by that many units, and the bucket's debt would be lower by the
// remaining units. Whenever the bucket would have been full, refill would have paid the waiver instead.
func (xs *extraTable) giveWithWaiver(now Instant, i int, r *record, units, most, first int64) int64 {
	units = min(units, most)
	w, plan := xs.waiverOf(i, r), xs.plans.at(r.plan())
	if w.Units == 0 {
		return r.bucket.Give(now, plan, units)
	}
	first = min(first, w.Units, units)
	own := r.bucket.Give(now, plan, min(units-first, max(most-w.Units, 0)))
	paid := min(units-own, w.Units)
	w.Units -= paid
	xs.setWaiver(i, r, w)
	return own + paid
}
