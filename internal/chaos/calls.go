package chaos

import (
	"bufio"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file converts a run's requests to the calls that package oracle verifies. A Record is an
// ordinary request for the keys in the Plan, the run's configuration. A Joint is a multi-limit
// check of shared keys that its client abandons and retries, and a Try is one attempt at it.

// A request is a Record or a Try with all its keys. Keys in History.Shared are numbered after the plan's.
type request struct {
	oracle.Span
	keys     []int32
	cost     int64
	refund   int64         // see Record.Refund
	settled  time.Duration // see Record.Settled
	id       string
	node     uint16
	outcome  Outcome
	degraded bool
}

func (h *History) requestOf(r *Record) request {
	return request{
		From: r.Called, To: r.Returned, keys: h.keysOf(r), cost: int64(r.Cost),
		refund: int64(r.Refund), settled: r.Settled,
		node: r.Asked, outcome: r.Outcome, degraded: r.Source == SourceDegraded,
	}
}

// requests yields h's records, then the requests for shared keys.
func (h *History) requests() iter.Seq[request] {
	return func(yield func(request) bool) {
		for i := range h.Records {
			if !yield(h.requestOf(&h.Records[i])) {
				return
			}
		}
		for i, tries := range h.spends {
			if !h.yieldTries(&Joint{ID: spendID, Keys: []int32{int32(i)}, Tries: tries}, spentQuota, yield) {
				return
			}
		}
		for i := range h.Joints {
			if !h.yieldTries(&h.Joints[i], 1, yield) {
				return
			}
		}
	}
}

func (h *History) yieldTries(j *Joint, cost int64, yield func(request) bool) bool {
	keys := make([]int32, len(j.Keys))
	for i, k := range j.Keys {
		keys[i] = k + int32(h.Plan.Keys)
	}
	for _, t := range j.Tries {
		q := request{
			From: t.Called, To: t.Returned, keys: keys, cost: cost, id: j.ID, node: t.Asked,
			outcome: t.Outcome, degraded: t.Degraded,
		}
		if !yield(q) {
			return false
		}
	}
	return true
}

// plannedKey returns key's index in the plan, or -1 for a shared key.
func (h *History) plannedKey(key int32) int { return either(int(key) < h.Plan.Keys, int(key), -1) }

func (h *History) anyLimit(key int32) Limit {
	if int(key) < h.Plan.Keys {
		return h.limitOf(int(key))
	}
	return h.Shared[int(key)-h.Plan.Keys].Limit
}

func (h *History) anyName(key int32) string {
	if int(key) < h.Plan.Keys {
		return keyName(int(key))
	}
	return h.Shared[int(key)-h.Plan.Keys].Name
}

// callOf returns q's call for one key, with relative times and no name or limit. An admitted
// reservation has its final cost.
func (h *History) callOf(q *request, key int32) oracle.Call {
	c := oracle.Call{
		Cost: q.cost, ID: q.id, Outcome: oracle.Unanswered, Began: oracle.Moment{Unix: q.From}, Ended: oracle.Moment{Unix: q.To},
	}
	switch q.outcome {
	case Allowed:
		c.Outcome, c.Cost = oracle.Admitted, q.cost-q.refund
		c.Exempt = q.degraded && h.anyLimit(key).OnLost == "allow"
	case Denied:
		c.Outcome, c.Exempt = oracle.Denied, h.mayBeCharged(q)
	default:
	}
	return c
}

// admittedSeries returns the admitted calls of each key, including the shared ones.
func (h *History) admittedSeries() []*oracle.Series {
	all := make([]*oracle.Series, h.Plan.Keys+len(h.Shared))
	for key := range all {
		all[key] = oracle.NewSeries(h.anyLimit(int32(key)).parsed)
	}
	for q := range h.requests() {
		if q.outcome == Denied {
			continue
		}
		for _, key := range q.keys {
			c := h.callOf(&q, key)
			all[key].Add(0, &c)
		}
	}
	return all
}

func (h *History) momentAt(t time.Duration) oracle.Moment { return oracle.At(h.Began.Add(t)) }

// WriteHistory writes all checks of h in the format of oracle.ReadHistory. They suffice to verify
// limits and rejections, unless faults or reservations add or remove tokens. A rejection is exempt
// if no guarantee covers it, or if it may have been charged.
func WriteHistory(w io.Writer, h *History) error {
	if h.surge != nil {
		return errors.New("a plan with a surge records no checks")
	}
	out := bufio.NewWriter(w)
	var line []byte
	for q := range h.requests() {
		for _, key := range q.keys {
			c := h.callOf(&q, key)
			c.Key, c.Limit = h.anyName(key), h.anyLimit(key).Limit
			if l := h.anyLimit(key).written; l.HasBan() { // a history cannot say which rejections the ban explains
				l.Ban = bucket.Ban{}
				c.Limit, c.Exempt = l.String(), q.outcome == Denied
			}
			c.Began, c.Ended = h.momentAt(q.From), h.momentAt(q.To)
			var err error
			if line, err = c.AppendLine(line[:0]); err != nil {
				return err
			}
			if _, err := out.Write(line); err != nil {
				return err
			}
		}
	}
	return out.Flush()
}
