package protocol

import (
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A Lane is a traffic class. A Transport should keep requests ordered within a lane, and avoid
// head-of-line blocking between lanes, even if Handler.Handle blocks.
//
// A roll from d8c31b6a allows no more lanes: it accepts a fixed number of connections per member.
type Lane uint8

// The lanes.
const (
	LaneChecks     Lane = iota // operations on buckets that need no heir or disk, and OpSchedule
	LaneSync                   // those that may need them; refunds and settlements share it with their takes, so as not to overtake them
	LaneHeartbeats             // other requests with a Body that are not Durable
	LaneMoves                  // Durable requests: replicas and handoffs
)

// MayBlock reports whether responses in l may wait for an heir or disk, so that lateness does not
// imply failure.
func (l Lane) MayBlock() bool { return l == LaneSync || l == LaneMoves }

// String returns l's name in metrics and logs.
func (l Lane) String() string {
	words := [...]string{LaneChecks: "checks", LaneSync: "sync", LaneHeartbeats: "heartbeats", LaneMoves: "moves"}
	if int(l) < len(words) {
		return words[l]
	}
	return "unknown"
}

// A LanePicker assigns one node's requests to lanes. The zero value is ready for
// concurrent use.
//
// Settlements do not state their durability, so it remembers at least the last 16,384 reservations
// made or renewed in LaneChecks. Other settlements use LaneSync, including those at a new holder,
// which treats them as sync.
type LanePicker struct {
	mu         sync.Mutex
	young, old map[uint64]struct{} // two generations of reservationHash; guarded by mu
}

// maxPlainReservations bounds each generation of a LanePicker, to about 300 kB.
const maxPlainReservations = 1 << 14

// Pick returns the lane of req, which is about to be sent to the given member.
func (p *LanePicker) Pick(to ring.Member, req *Request) Lane {
	switch {
	case req.Op == OpSchedule: // grows with the request rate, so it must not delay heartbeats
		return LaneChecks
	case req.Op.HasBody() && req.Durable:
		return LaneMoves
	case req.Op.HasBody():
		return LaneHeartbeats
	}
	for i := range req.Checks {
		if p.mayBlock(to, req.Op, &req.Checks[i].Request) {
			return LaneSync
		}
	}
	for i := range req.Checks {
		c := &req.Checks[i]
		if (c.Request.Reserve > 0 || c.Renew > 0) && c.Request.Durability != bucket.Sync && (req.Op == OpTake || req.Op == OpSettle) {
			p.remember(reservationHash(to, &c.Request))
		}
	}
	return LaneChecks
}

func (p *LanePicker) mayBlock(to ring.Member, op Op, r *bucket.Request) bool {
	switch op {
	case OpTake, OpRefund, OpCharge, OpCredit, OpDrain:
		return r.Durability == bucket.Sync && r.Cost > 0
	case OpBlock, OpReset:
		return r.Durability == bucket.Sync
	case OpSettle:
		return !p.remembers(reservationHash(to, r))
	default:
		return false
	}
}

func reservationHash(holder ring.Member, r *bucket.Request) uint64 {
	return (ring.Hash(string(holder))*31+ring.Hash(r.Key))*31 + ring.Hash(r.ID)
}

func (p *LanePicker) remember(hash uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.young == nil || len(p.young) == maxPlainReservations {
		p.old, p.young = p.young, make(map[uint64]struct{}, len(p.young))
	}
	p.young[hash] = struct{}{}
}

func (p *LanePicker) remembers(hash uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, isYoung := p.young[hash]
	_, isOld := p.old[hash]
	return isYoung || isOld
}
