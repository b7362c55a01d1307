package oracle

import (
	"math/big"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

// Worst finds the time window that most exceeds a limit, or comes closest. Over is its excess in
// tokens, which is positive for a violation.

// excess returns the exact number of tokens by which w exceeds l, by definition and without overflow.
func excess(l bucket.Limit, w Window) *big.Rat {
	gained := new(big.Rat).SetFrac(new(big.Int).Mul(big.NewInt(l.Tokens), big.NewInt(int64(w.To-w.From))), big.NewInt(period(l)))
	return new(big.Rat).Sub(new(big.Rat).SetInt64(w.Cost-l.Burst), gained)
}

// Worst finds the exact result even if tokens times nanoseconds exceed 64 bits by far.
func TestWorstOfLargeNumbers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := bucket.Limit{Burst: rapid.Int64Range(1, 1e9).Draw(t, "burst")}
		if rapid.Bool().Draw(t, "steady") {
			l.Tokens = rapid.Int64Range(1, 1e9).Draw(t, "tokens")
			l.Per = time.Duration(rapid.Int64Range(l.Tokens, int64(400*24*time.Hour)).Draw(t, "per"))
		}
		year := int64(365 * 24 * time.Hour)
		admissions := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Admission {
			called := time.Duration(rapid.Int64Range(-year, year).Draw(t, "called"))
			took := time.Duration(rapid.Int64Range(0, year/10).Draw(t, "took"))
			return Admission{Called: called, Returned: called + took, Cost: rapid.Int64Range(1, 1e9).Draw(t, "cost")}
		}), 1, 25).Draw(t, "admissions")

		var most *big.Rat
		for _, first := range admissions {
			for _, last := range admissions {
				if w := (Window{From: first.Called, To: last.Returned}); w.To >= w.From {
					w.Cost = Cost(admissions, w.From, w.To)
					if e := excess(l, w); most == nil || e.Cmp(most) > 0 {
						most = e
					}
				}
			}
		}
		w := Worst(l, admissions)
		if got := excess(l, w); got.Cmp(most) != 0 {
			t.Fatalf("Worst(%v, %v) = %v, %v over; want %v over", l, admissions, w, got, most)
		}
		if over := w.Over(l); over > 0 != (most.Sign() > 0) {
			t.Fatalf("%v is %d over %v, and exactly %v", w, over, l, most)
		}
	})
}

// Worst takes little more time than sorting: here for a hot key with a million calls, thousands of which are in flight
// concurrently, and some during nearly the whole history.
func BenchmarkWorst(b *testing.B) {
	l := bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}
	admissions := make([]Admission, 1_000_000)
	for i := range admissions {
		called := time.Duration(i) * time.Millisecond
		took := time.Duration(i*7919%5000) * time.Millisecond
		if i%1000 == 0 {
			took = time.Duration(len(admissions)-i) * time.Millisecond
		}
		admissions[i] = Admission{Called: called, Returned: called + took, Cost: 1}
	}
	for b.Loop() {
		Worst(l, admissions)
	}
}
