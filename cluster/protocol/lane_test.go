package protocol

import (
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// OpCoreMessage carries a cluster message, which uses LaneMoves if it is a
// replica or handoff (Durable). LaneSync is for operations that may wait for the heir or a disk.
// OpCredit refunds tokens, and OpDrain takes as many as remain, up to the cost.

func newRequest(op Op, reqs ...bucket.Request) *Request {
	req := &Request{Op: op}
	for i := range reqs {
		req.Checks = append(req.Checks, Check{Request: reqs[i]})
	}
	return req
}

func slot(id string) bucket.Request {
	return bucket.Request{Key: "k", ID: id, Cost: 1, Reserve: time.Minute}
}

// Nothing that may block shares the lane (traffic class) of plain checks, and refunds and
// settlements follow their takes.
func TestPick(t *testing.T) {
	budget := slot("budget")
	budget.Durability = bucket.Sync
	settle := func(id string) bucket.Request { return bucket.Request{Key: "k", ID: id} }
	var p LanePicker
	for _, step := range []struct {
		name    string
		to      ring.Member
		request *Request
		lane    Lane
	}{
		{"heartbeat", "b", newRequest(OpCoreMessage), LaneHeartbeats},
		{"scheduler batch", "b", newRequest(OpSchedule), LaneChecks},
		{"replica", "b", &Request{Op: OpCoreMessage, Durable: true}, LaneMoves},
		{"sync peek", "b", newRequest(OpTake, bucket.Request{Durability: bucket.Sync}), LaneChecks},
		{"slot", "b", newRequest(OpTake, slot("alone")), LaneChecks},
		{"its refund", "b", newRequest(OpRefund, slot("alone")), LaneChecks},
		{"its settlement", "b", newRequest(OpSettle, settle("alone")), LaneChecks},
		{"its settlement at a new holder", "c", newRequest(OpSettle, settle("alone")), LaneSync},
		{"slot with a budget", "b", newRequest(OpTake, slot("joint"), budget), LaneSync},
		{"their refund", "b", newRequest(OpRefund, slot("joint"), budget), LaneSync},
		{"settlement of that slot", "b", newRequest(OpSettle, settle("joint")), LaneSync},
		{"mixed settlements", "b", newRequest(OpSettle, settle("alone"), settle("budget")), LaneSync},
		{"sync charge", "b", newRequest(OpCharge, budget), LaneSync},
		{"sync give", "b", newRequest(OpCredit, budget), LaneSync},
		{"sync drain", "b", newRequest(OpDrain, budget), LaneSync},
		{"sync reset", "b", newRequest(OpReset, budget), LaneSync},
	} {
		if got := p.Pick(step.to, step.request); got != step.lane {
			t.Errorf("%s: lane %v, expected %v", step.name, got, step.lane)
		}
	}
}

// A picker forgets old reservations, unless they are renewed.
func TestPickerIsBounded(t *testing.T) {
	var p LanePicker
	for i := range 3 * maxPlainReservations {
		p.Pick("b", newRequest(OpTake, slot(strconv.Itoa(i))))
		if i%1000 == 0 && p.Pick("b", newRequest(OpSettle, slot("0"))) != LaneChecks {
			t.Fatalf("a renewed reservation is forgotten after %d others", i)
		}
	}
	if n := len(p.young) + len(p.old); n > 2*maxPlainReservations {
		t.Errorf("%d reservations are remembered, expected at most %d", n, 2*maxPlainReservations)
	}
}
