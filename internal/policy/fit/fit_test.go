package fit_test

import (
	"math"
	"math/big"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/fit"
)

func TestExactRatesAreKept(t *testing.T) {
	for _, text := range []string{
		"100/m", "20000/s burst 1728000000", "5000000000/d", "1000000000000/30d", "1/s burst 100000000000000000",
	} {
		want := bucket.MustParseLimit(text)
		if got := fit.Rate(want.Tokens, want.Per, want.Burst); got != want {
			t.Errorf("%s became %v", text, got)
		}
	}
}

// Every rate becomes a valid limit with the same burst, whose rate differs by at most one token in its own period.
func TestEveryRateFits(t *testing.T) {
	positive := rapid.Int64Range(1, math.MaxInt64)
	rapid.Check(t, func(t *rapid.T) {
		tokens, period, burst := positive.Draw(t, "tokens"), positive.Draw(t, "period"), positive.Draw(t, "burst")
		l := fit.Rate(tokens, time.Duration(period), burst)
		if err := l.Validate(); err != nil || l.Burst != min(burst, bucket.MaxQuota) {
			t.Fatalf("%+v: %v", l, err)
		}
		want := big.NewRat(min(tokens, period), period)
		want.Mul(want, big.NewRat(int64(l.Per), 1))
		if off := want.Sub(want, big.NewRat(l.Tokens, 1)); off.Abs(off).Cmp(big.NewRat(1, 1)) > 0 {
			t.Fatalf("%v is off by %s tokens", l, off.FloatString(1))
		}
	})
}
