package gubernator

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/fit"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
)

// Gubernator's errors for a calendar duration that it does not support.
var (
	errWeeks    = errors.New("`Duration = GregorianWeeks` not yet supported; consider making a PR!`")
	errInterval = errors.New("behavior DURATION_IS_GREGORIAN is set; but `Duration` is not a valid gregorian interval")
)

// The calendar durations, as numbers in RateLimitReq.duration.
const (
	minute int64 = iota
	hour
	day
	week
	month
	year
)

func hasBehavior(m *pb.RateLimitReq, b pb.Behavior) bool { return m.GetBehavior()&b != 0 }

// Bucket key prefixes have equal length, so a request's keys are either all hashed or none.
const (
	kindToken = "gubernator/token/"
	kindLeaky = "gubernator/leaky/"
	kindLock  = "gubernator/tlock/" // the lock of a TOKEN_BUCKET; see checkLock
)

// keyOf returns m's bucket key. Each algorithm has its own bucket.
func keyOf(m *pb.RateLimitReq) string {
	if m.GetAlgorithm() == pb.Algorithm_LEAKY_BUCKET {
		return keyAs(kindLeaky, m)
	}
	return keyAs(kindToken, m)
}

func keyAs(kind string, m *pb.RateLimitReq) string {
	name := m.GetName()
	key := kind + strconv.Itoa(len(name)) + ":" + name + m.GetUniqueKey()
	if len(key) <= bucket.MaxKey {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	return kind + "#" + base64.RawURLEncoding.EncodeToString(sum[:])
}

// limitOf converts m, whose limit and size are at least 1. A calendar LEAKY_BUCKET uses the length
// of the current interval.
func limitOf(m *pb.RateLimitReq, now time.Time) (bucket.Limit, error) {
	gregorian := hasBehavior(m, pb.Behavior_DURATION_IS_GREGORIAN)
	switch m.GetAlgorithm() {
	case pb.Algorithm_TOKEN_BUCKET:
		if gregorian {
			return calendarLimit(m)
		}
		return bucket.Limit{Burst: min(m.GetLimit(), bucket.MaxQuota), Window: bucket.Fixed, Per: spanOf(m)}, nil
	case pb.Algorithm_LEAKY_BUCKET:
		per := spanOf(m)
		if gregorian {
			var err error
			if per, err = calendarInterval(m.GetDuration(), now); err != nil {
				return bucket.Limit{}, err
			}
		}
		return fit.Rate(m.GetLimit(), per, sizeOf(m)), nil
	}
	//lint:ignore ST1005 Gubernator's words
	return bucket.Limit{}, fmt.Errorf("Invalid rate limit algorithm '%d'", m.GetAlgorithm()) //nolint:staticcheck // Gubernator's text
}

// sizeOf returns m's capacity, which may be 0, negative or above bucket.MaxQuota.
func sizeOf(m *pb.RateLimitReq) int64 {
	if m.GetAlgorithm() == pb.Algorithm_LEAKY_BUCKET && m.GetBurst() != 0 {
		return m.GetBurst()
	}
	return m.GetLimit()
}

// spanOf converts m's milliseconds, capped at the maximum Duration.
func spanOf(m *pb.RateLimitReq) time.Duration {
	return time.Duration(min(m.GetDuration(), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// calendarLimit returns the limit of a TOKEN_BUCKET over a calendar interval.
func calendarLimit(m *pb.RateLimitReq) (bucket.Limit, error) {
	l := bucket.Limit{Burst: min(m.GetLimit(), bucket.MaxQuota)}
	switch m.GetDuration() {
	case minute:
		l.Window, l.Per = bucket.Fixed, time.Minute
	case hour:
		l.Window = bucket.Hour
	case day:
		l.Window = bucket.Day
	case week:
		return l, errWeeks
	case month:
		l.Window = bucket.Month
	case year:
		l.Window = bucket.Year
	default:
		return l, errInterval
	}
	return l, nil
}

// calendarInterval returns the length of the calendar interval that contains now.
func calendarInterval(number int64, now time.Time) (time.Duration, error) {
	y, m, _ := now.UTC().Date()
	switch number {
	case minute:
		return time.Minute, nil
	case hour:
		return time.Hour, nil
	case day:
		return 24 * time.Hour, nil
	case week:
		return 0, errWeeks
	case month:
		return time.Date(y, m+1, 1, 0, 0, 0, 0, time.UTC).Sub(time.Date(y, m, 1, 0, 0, 0, 0, time.UTC)), nil
	case year:
		return time.Date(y+1, 1, 1, 0, 0, 0, 0, time.UTC).Sub(time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC)), nil
	}
	return 0, errInterval
}

// windowEnd returns the end of the window of l that contains now. l has one of the windows that this package uses.
func windowEnd(l bucket.Limit, now time.Time) time.Time {
	now = now.UTC()
	y, m, d := now.Date()
	switch l.Window {
	case bucket.Hour:
		return now.Truncate(time.Hour).Add(time.Hour)
	case bucket.Day:
		return time.Date(y, m, d+1, 0, 0, 0, 0, time.UTC)
	case bucket.Month:
		return time.Date(y, m+1, 1, 0, 0, 0, 0, time.UTC)
	case bucket.Year:
		return time.Date(y+1, 1, 1, 0, 0, 0, 0, time.UTC)
	default:
		since := time.Duration(now.UnixNano()) % l.Per
		return now.Add(l.Per - since)
	}
}
