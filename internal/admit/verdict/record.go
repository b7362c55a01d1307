package verdict

import (
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/problem"
)

// A Recorder records the verdict on one request. The zero value records nothing.
type Recorder struct {
	Traffic *telemetry.Traffic
	Who     telemetry.Who // the sender of the request
}

// maxReason bounds the bytes of a recorded reason, which may quote the request.
const maxReason = 512

// AddRejection records a rejection that no limit caused. It ignores senders without an ID, and
// rejections that are already recorded.
func (r Recorder) AddRejection(p *problem.Problem) {
	if r.Traffic == nil || r.Who.ID == "" || p.IsRecorded || p.Status == problem.ClientGone {
		return
	}
	reason := p.Reason()
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "") + "…"
	}
	p.IsRecorded = true
	r.Traffic.AddRefusal(telemetry.Refusal{Who: r.Who, At: time.Now(), Reason: reason})
}

// A RecordedQueue carries the Recorder and Ticket of a request through an interface that has room
// only for its Queue, which may be nil.
type RecordedQueue struct {
	Queue
	Recorder Recorder
	Ticket   *Ticket // the request's handle in its route's scheduler, or nil
}

// Enter implements Queue.
func (q *RecordedQueue) Enter(delay time.Duration) bool {
	return q.Queue == nil || q.Queue.Enter(delay)
}

// Leave implements Queue.
func (q *RecordedQueue) Leave() {
	if q.Queue != nil {
		q.Queue.Leave()
	}
}

// SetQueue sets v.Queue. If q is a RecordedQueue, it unwraps q and also sets v.Recorder and v.Ticket.
func (v *Verdict) SetQueue(q Queue) {
	if recorded, is := q.(*RecordedQueue); is {
		v.Recorder, v.Ticket, q = recorded.Recorder, recorded.Ticket, recorded.Queue
	}
	v.Queue = q
}

// Record counts the request under each of its limits, and a rejection under the limit with index
// by, or none for -1. Decide and AwaitTurn call it; callers of Refusal do so once it is final.
func (v *Verdict) Record(rejection *problem.Problem, by int) {
	t := v.Recorder.Traffic
	if t == nil {
		return
	}
	for i := range v.Limits {
		l := &v.Limits[i]
		if i != by && !v.Ticket.uses(l) {
			continue
		}
		t.Count(l.Name, i == by || i < len(v.Applied) && !v.Applied[i].Decision.Allowed || l.Shadow && slices.Contains(v.Shadowed, l.Name))
	}
	if by < 0 {
		if rejection != nil {
			v.Recorder.AddRejection(rejection)
		}
		return
	}
	rejection.IsRecorded = true
	l := &v.Limits[by]
	r := telemetry.Refusal{
		Who: v.Recorder.Who, Limit: l.Name, Key: l.Request.Key, At: time.Now(), Needed: l.Request.Cost, Reason: rejection.Reason(),
	}
	if rejection.Left != nil {
		r.Left = *rejection.Left
	}
	t.AddRefusal(r)
}

// slowest returns the index of the limit whose queue delays the request longest.
func (v *Verdict) slowest() int {
	return slices.IndexFunc(v.Applied, func(a problem.Applied) bool { return a.Decision.Delay == v.Delay })
}
