package order

import (
	"cmp"
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A call waits for its turn: permission to check its limits. It has one Demand per limit, and the
// turn has a Grant for each, with the limit and cost to use. A learner (learn.go) may have lowered
// that limit to match the upstream's rate limit responses. A peek reads the buckets without
// charging.

type state uint8

const (
	detached state = iota
	waiting        // in its tenant's queue
	skipped        // set aside while its node is unresponsive
	parked         // set aside while no upstream can take it
	offered        // its turn is unacknowledged
	running        // its turn was used, or the acknowledgment is overdue
)

// A call is a Call from Join to Done.
type call struct {
	Call
	state           state
	position        int    // in the heap of its state
	number, turn    uint64 // Scheduler.sequence at its Join and at its turn
	since, deadline bucket.Instant
	tenant          *tenantQueue
	parts           []demandState // in the order of Demands
	options         []option      // in the order of Upstreams
	chosen          *option       // by its turn
	parkedUntil     bucket.Instant
	accepted        bool // it counts toward the backlog that later waiters find

	given    bucket.Instant
	price    float64 // seconds of upstream capacity, billed at its turn
	probes   bool    // it got its turn without room, to apply a changed limit: see needsProbe
	took     bool    // its check passed
	rejected bool    // by the upstream
}

type demandState struct {
	limitState *limitState
	limit      bucket.Limit // of the Grant
	cost       int64        // of the Grant
	expected   int64        // cost before it was capped at the burst
	charged    int64        // learner.charged at the turn
	left       int64        // the level after the check
	hasLeft    bool
}

func (c *call) hasTurn() bool { return c.state == offered || c.state == running }

func (c *call) limit(i int) bucket.Limit { return c.parts[i].limitState.limit(&c.Demands[i]) }

func (s *limitState) limit(d *Demand) bucket.Limit {
	if learns(d) {
		return s.learner.apply(d.Limit)
	}
	return d.Limit
}

// lead returns how long before its tokens are due the check of d can pass.
func (d *Demand) lead() time.Duration {
	if d.Limit.Queue == 0 {
		return 0
	}
	return max(d.MaxDelay, 0)
}

// request returns a request that takes nothing from the bucket of demand i.
func (c *call) request(i int) bucket.Request {
	d := &c.Demands[i]
	coldStart := cmp.Or(d.ColdStart, bucket.Full) // one key's unknown spend must not stop the turns; its own check reports it
	return bucket.Request{Key: d.Key, Limit: c.limit(i), OnLost: d.OnLost, Durability: d.Durability, ColdStart: coldStart}
}

// isRead reports whether the given peek has read all buckets of c, under the limits of c.
func (c *call) isRead(peek uint64) bool {
	for i := range c.parts {
		if r := &c.parts[i].limitState.reading; r.peek != peek || r.limit != c.limit(i) {
			return false
		}
	}
	return true
}

// setAccepted adds a waiter to the backlogs, or removes it.
func (c *call) setAccepted(accepted bool) {
	if c.accepted == accepted {
		return
	}
	c.accepted = accepted
	for i := range c.Demands {
		d, s := &c.Demands[i], c.parts[i].limitState
		tokens := float64(min(d.Cost, d.Limit.Burst))
		if !accepted {
			tokens = -tokens
		}
		s.queued += tokens
		if !isRefundable(d) && c.alwaysUses(i) {
			*c.tenant.backlog.of(s) += tokens
		}
	}
}

// countTurn adds the tokens of c's turn to its limits' sums, or subtracts them if sign is -1.
func (c *call) countTurn(sign float64) {
	c.chosen.state.running += int(sign)
	for _, i := range c.chosen.Demands {
		p := &c.parts[i]
		if c.state == offered {
			p.limitState.offered += sign * float64(p.cost)
		}
		if isRefundable(&c.Demands[i]) {
			p.limitState.refundable += sign * float64(p.cost)
		}
	}
}

// reprice replaces the price that was billed at c's turn.
func (c *call) reprice(now bucket.Instant, price float64) {
	c.tenant.bill(now, price-c.price)
	c.tenant.reorder()
}

// after returns t+d without overflow. d must not be negative.
func after(t bucket.Instant, d time.Duration) bucket.Instant {
	if sum := t + bucket.Instant(d); sum >= t {
		return sum
	}
	return math.MaxInt64
}
