package core

import (
	"math"
	"time"
)

// A judge checks the decisions for one key with two ideal buckets: one has the fastest possible clock, the other the slowest.
// Nodes must deny a request if the fast bucket would deny it. They must admit a request if the slow bucket would admit it. There
// are two exceptions: admissions may be forgotten when a holder is lost, and a bucket does not refill while it is on its way to
// another node.
type judge struct {
	burst      float64
	fast, slow float64 // tokens a second
	level      float64 // the tokens of the fast bucket
	least      float64 // the tokens of the slow bucket
	at         time.Duration
	admitted   []admission
	given      bool // tokens were given back
}

// An admission is one allowed request.
type admission struct {
	at       time.Duration
	cost     float64
	node     *simNode
	forgiven bool
}

// rounding is larger than the sum of a bucket's rounding errors.
const rounding = 1e-5

// refill refills both buckets for the time until now.
func (j *judge) refill(now time.Duration) {
	dt := (now - j.at).Seconds()
	j.level = math.Min(j.burst, j.level+j.fast*dt)
	j.least = math.Min(j.burst, j.least+j.slow*dt)
	j.at = now
}

// admit records an admission. It returns by how many tokens the admission exceeded the limit. If the admission was right, that is
// 0 or less.
func (j *judge) admit(now time.Duration, cost int64, by *simNode) (over float64) {
	j.refill(now)
	j.level -= float64(cost)
	j.least -= float64(cost)
	j.admitted = append(j.admitted, admission{at: now, cost: float64(cost), node: by})
	return -j.level - rounding
}

// deny records a denial. It returns how many more tokens there were than the request needed. If the denial was right, that is 0
// or less.
func (j *judge) deny(now time.Duration, cost int64) (under float64) {
	j.refill(now)
	return j.least - float64(cost) - rounding
}

// give records that tokens were given back. The argument rounded is true for limits that refill: a part of a token may be
// refilled already, so the slow bucket gets one token less.
func (j *judge) give(now time.Duration, tokens int64, rounded bool) {
	j.refill(now)
	j.given = true
	j.level = math.Min(j.burst, j.level+float64(tokens))
	if rounded {
		tokens = max(tokens-1, 0)
	}
	j.least = math.Min(j.burst, j.least+float64(tokens))
}

// loseRefill records that the bucket was on its way to another node for the time d, and did not refill.
func (j *judge) loseRefill(d time.Duration) { j.least -= j.slow * d.Seconds() }

// forgive cancels the admissions for which the given function returns true, because the next holder may not know of them. The
// fast bucket gets their tokens back, up to a full burst.
func (j *judge) forgive(now time.Duration, may func(a *admission) bool) {
	j.refill(now)
	for i := len(j.admitted) - 1; i >= 0 && j.admitted[i].at >= now-maxFaultReach(); i-- {
		if a := &j.admitted[i]; !a.forgiven && may(a) {
			a.forgiven = true
			j.level += a.cost
		}
	}
	j.level = math.Min(j.level, j.burst)
}

// maxFaultReach returns the greatest age of an admission that a fault can destroy.
func maxFaultReach() time.Duration { return *faultsFor + 9*time.Second }
