package descriptors

import (
	"fmt"
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/fit"
)

// A Unit is the period of a limit.
type Unit uint8

// The units.
const (
	NoUnit Unit = iota
	Second
	Minute
	Hour
	Day
	Week
	Month // of 30 days
	Year  // of 365 days
)

func units() []string {
	return []string{"", "second", "minute", "hour", "day", "week", "month", "year"}
}

// String returns the name of u in a configuration, or "" for NoUnit.
func (u Unit) String() string {
	if all := units(); int(u) < len(all) {
		return all[u]
	}
	return ""
}

// Length returns the duration of u, or 0 for NoUnit.
func (u Unit) Length() time.Duration {
	const day = 24 * time.Hour
	switch u {
	case Second:
		return time.Second
	case Minute:
		return time.Minute
	case Hour:
		return time.Hour
	case Day:
		return day
	case Week:
		return 7 * day
	case Month:
		return 30 * day
	case Year:
		return 365 * day
	default:
		return 0
	}
}

// Maximum values of a Limit.
const (
	MaxRequests = math.MaxUint32
	maxLarge    = 1_000_000_000_000_000
	maxPer      = 100 * 365 * 24 * time.Hour
)

// A Limit is a number of requests in a period.
type Limit struct {
	Requests uint32 // as sent to Envoy: MaxRequests if there are more
	Unit     Unit
	Units    uint32 // number of Units in the period; 0 means 1
	Large    int64  // number of requests if it exceeds MaxRequests, else 0
}

// Bucket converts l for a, returning the zero value if l allows nothing. A token bucket's burst is
// capped at bucket.MaxBurst, and its rate at one token per nanosecond. Periods are capped at 100
// years.
func (l Limit) Bucket(a Algorithm) (bucket.Limit, error) {
	unit, many, requests := l.Unit.Length(), int64(max(1, l.Units)), max(int64(l.Requests), l.Large)
	switch {
	case unit == 0:
		return bucket.Limit{},
			fmt.Errorf("%w: unknown rate limit unit; expected second, minute, hour, day, week, month or year", bucket.ErrLimit)
	case requests == 0:
		return bucket.Limit{}, nil
	}
	per := unit * time.Duration(min(many, int64(maxPer/unit)))
	made := fit.Rate(requests, per, min(requests, bucket.MaxBurst))
	if a == FixedWindow {
		made = bucket.Limit{Per: per, Burst: requests, Window: bucket.Fixed}
	}
	return made, made.Validate()
}
