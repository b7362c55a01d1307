package limit

import "math/bits"

// A Waiver is the part of a bucket's debt that does not count while the bucket is under its present limit. It is the
// debt that exceeded the burst when the bucket got that limit. See "Another limit" in proofs.go.
//
// Refill pays the counted debt first, and then the waived one.
type Waiver struct {
	Units int64 // in units of the bucket's plan
	At    int64 // the refill up to this tick is already subtracted from Units
}

// NewWaiver returns a waiver of the given units, as of now. If p does not refill, it returns an empty one.
func (p *Plan) NewWaiver(now Instant, units int64) Waiver {
	if !p.Refills() {
		units = 0
	}
	return Waiver{min(max(units, 0), MaxDebt), p.ceil(now)}
}

// Waived returns a waiver of the given units, as of b's last change. Only later refill pays it.
func (b *Bucket) Waived(units int64) Waiver { return Waiver{units, b.at} }

// Pay returns w after refill has paid a part of it. Only the refill up to now that b could not use, because it was
// full, pays w.
func (w Waiver) Pay(now Instant, p *Plan, b Bucket) Waiver {
	from, at := max(w.At, b.at), p.floor(now)
	if at <= from {
		return w
	}
	debt, _ := b.readTicks(Instant(from*p.tick), p)
	hi, paid := bits.Mul64(uint64(at-from), uint64(p.n))
	if hi != 0 || paid > MaxDebt {
		paid = MaxDebt
	}
	rest := int64(paid) - debt
	if rest <= 0 {
		return w
	}
	return Waiver{max(w.Units-rest, 0), at}
}

// KeepOwing ensures that b is not full before w.At, when refill starts to pay w.
func (b *Bucket) KeepOwing(p *Plan, w Waiver) {
	if w.Units > 0 && b.at < w.At {
		debt, at := b.readTicks(Instant((w.At-1)*p.tick), p)
		*b = Bucket{debt: max(debt, p.n), at: at}
	}
}

// Convert converts b from one plan to another, and returns the new waiver. w is the waiver under the old plan. The sum
// of debt and waiver stays the same number of tokens, rounded up. A debt from a window stays for the whole new window,
// or until refill has paid it.
func (b *Bucket) Convert(now Instant, from, to *Plan, w Waiver) Waiver {
	units, at := from.kind.read(now, from, *b)
	if !from.HasWindows() && !from.Slides() {
		now = max(now, Instant(at*from.tick)) // a time that b has seen
	}
	all := to.Rescale(from, AddDebts(units, w.Units))
	units = to.Rescale(from, units)
	units, waived := to.Waive(from, units, all-units)
	*b = (Bucket{})
	if units != 0 {
		b.chargeUnits(now, to, units)
	}
	return Waiver{waived, to.ceil(now)}
}

// Waive splits a bucket's debt after its plan has changed to p. The arguments debt and waived are the parts that did
// and did not count under the old plan. It returns the new counted part and the new waived part.
//
// If nothing was waived before, only promised turns in a queue count beyond the burst. Otherwise, late costs count
// too, so that a caller with two limits cannot have each late cost waived.
func (p *Plan) Waive(from *Plan, debt, waived int64) (counts, waives int64) {
	if !p.Refills() { // in a quota or a window, all used tokens count
		return AddDebts(debt, waived), 0
	}
	was := p.Units(from.limit.Burst)
	beyond := max(debt-was, 0)
	if waived == 0 {
		beyond = min(beyond, p.Units(from.limit.Queue))
	}
	again := min(waived, max(p.empty-was, 0))
	debt += again
	less := max(debt-p.empty-beyond, 0)
	return debt - less, waived - again + less
}

// AddDebts returns the sum of two debts, at most MaxDebt.
func AddDebts(a, b int64) int64 { return a + min(b, MaxDebt-a) }
