package bucket

import "math/bits"

// This file converts a bucket to another Plan. A smaller burst must not lock the key out for long,
// and switching back must not gain it tokens.

// A Waiver is the debt that exceeded the burst when a bucket got its current limit, and does not
// count under it. Refill pays it after the counted debt. See "Another limit" in proofs.go.
type Waiver struct {
	Units int64 // in units of the bucket's plan
	At    int64 // the refill up to this tick is already subtracted from Units
}

// NewWaiver returns a waiver of units as of now, or an empty one if p does not refill.
func (p *Plan) NewWaiver(now Instant, units int64) Waiver {
	if !p.Refills() {
		units = 0
	}
	return Waiver{min(max(units, 0), MaxDebt), p.ceil(now)}
}

// Waived returns a waiver of the given units, as of b's last change. Only later refill pays it.
func (b *Bucket) Waived(units int64) Waiver { return Waiver{units, b.at} }

// Pay returns w minus the refill that b could not use because it was full.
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

// Convert converts b and its waiver w to another plan, preserving their sum in tokens, rounded up.
// A window's debt stays for the whole new window, or until refilled.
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

// Waive splits a debt anew into counted and waived parts after a change to p.
//
// If nothing was waived before, only queued turns count beyond the burst. Otherwise late costs
// count too, so alternating two limits cannot waive each of them.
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
