package lease

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// A key gets a lease at hotChecks checks per hotWindow: 80 per second.
	hotChecks = 8
	hotWindow = 100 * time.Millisecond

	// A lease covers the demand of lookahead, and is renewed when half is spent.
	lookahead = 200 * time.Millisecond

	// maxInitialChecks bounds the first lease. Each renewal at most doubles it.
	maxInitialChecks = 256
)

// sizing is the input for sizing the next renewal.
type sizing struct {
	requestedAt bucket.Instant // send time of the last successful renewal
	tries       uint64         // Lease.spends plus Lease.missed at the last renewal
	isSized     bool           // false until the first renewal
	granted     int64          // tokens after the last grant
	forecast    float64        // estimated tokens per lookahead
	backoff     time.Duration  // last wait for tokens that are set aside
}

// firstSize sizes a new lease for count checks per hotWindow.
func firstSize(now bucket.Instant, count, cost int64) sizing {
	return sizing{requestedAt: now, forecast: float64(min(count, maxInitialChecks)) * float64(cost)}
}

// nextSize returns the tokens to request: the forecast, clamped to between half and twice the
// previous one. It returns 0 to end a lease that was unused since its last renewal.
func (l *Lease) nextSize(now bucket.Instant) int64 {
	tries := l.spends.Load() + l.missed.Load()
	if l.isSized && tries == l.tries && !l.tokens.HasHolds() {
		return 0
	}
	l.tries, l.isSized = tries, true
	if l.holder.Load() != nil {
		l.forecast = l.forecastDemand(now)
	}
	return min(max(int64(l.forecast), hotChecks), l.request.Limit.MaxLent())
}

func (l *Lease) forecastDemand(now bucket.Instant) float64 {
	left, until := l.Tokens()
	if now >= until {
		left = 0
	}
	spent := max(l.granted-left, 0)
	past := max(now.Sub(l.requestedAt), time.Microsecond)
	ahead := float64(spent) * float64(lookahead) / float64(past)
	if left < l.request.Cost {
		ahead = 2 * l.forecast // exhausted, so spending understates demand
	}
	return min(max(ahead, l.forecast/2), 2*max(l.forecast, hotChecks), float64(l.request.Limit.MaxLent()))
}
