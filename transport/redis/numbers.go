package redis

import (
	"fmt"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/fit"
)

func parseNumber(w []byte) (int64, error) {
	if len(w) > 0 && len(w) < 10 { // avoids an allocation
		n := int64(0)
		for _, b := range w {
			if b < '0' || b > '9' {
				n = -1
				break
			}
			n = 10*n + int64(b-'0')
		}
		if n >= 0 {
			return n, nil
		}
	}
	n, err := strconv.ParseInt(string(w), 10, 64)
	if err != nil {
		return 0, redisError{"ERR", fmt.Sprintf("%.40q is not a 64-bit integer", w)}
	}
	return n, nil
}

func parseNumbers(numbers []int64, words ...[]byte) (err error) {
	for i, w := range words {
		if numbers[i], err = parseNumber(w); err != nil {
			return err
		}
	}
	return nil
}

// longestPeriod is 100 years in seconds.
const longestPeriod = 100 * 365 * 24 * 3600

// rateOf returns the nearest valid limit, since other limiters accept any numbers. per must be
// positive. The result is independent of cost, so costs stay exact.
func rateOf(tokens int64, per time.Duration, burst int64) bucket.Limit {
	switch {
	case burst < 1:
		return bucket.Limit{Window: bucket.DenyAll}
	case tokens < 1:
		return bucket.Limit{Burst: min(burst, bucket.MaxQuota)}
	}
	return fit.Rate(tokens, per, burst)
}
