package bucket

import (
	"cmp"
	"math/bits"
)

// IsStricter reports whether l is stricter than o: by its long-term rate, then by its burst, its
// queue and its ban. DenyAll is the strictest. The zero Limit stands for no limit, and is the least
// strict.
func (l Limit) IsStricter(o Limit) bool {
	switch {
	case l == Limit{} || o == Limit{}:
		return l != Limit{}
	case l.Window == DenyAll || o.Window == DenyAll:
		return o.Window != DenyAll
	}
	ownTokens, ownPer := l.longTermRate()
	otherTokens, otherPer := o.longTermRate()
	ownHigh, ownLow := bits.Mul64(ownTokens, otherPer)
	otherHigh, otherLow := bits.Mul64(otherTokens, ownPer)
	return cmp.Or(cmp.Compare(ownHigh, otherHigh), cmp.Compare(ownLow, otherLow), cmp.Compare(l.Burst, o.Burst),
		cmp.Compare(l.Queue, o.Queue),
		cmp.Compare(o.Ban.First, l.Ban.First), cmp.Compare(o.Ban.Max, l.Ban.Max)) < 0
}

// longTermRate returns tokens per nanosecond as a fraction. Calendar windows use their shortest
// length, and lifetime quotas have rate 0.
func (l Limit) longTermRate() (tokens, per uint64) {
	supply, shortest, _ := l.Supply()
	return uint64(supply), uint64(max(shortest, 1))
}
