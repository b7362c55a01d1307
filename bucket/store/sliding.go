package store

import (
	"encoding/binary"
	"hash/maphash"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// This file makes sliding windows exact by logging each take (charge). A reservation is refundable
// only while its take is in the window.

// MaxStepBytes is the maximum length of State.Steps.
const MaxStepBytes = steps.MaxBytes

// A stepTable stores each sliding window's log of steps (timestamped counts), whose sum is the
// bucket's debt. Decisions use the bucket, and writes update the log. Only the log lowers the debt.
type stepTable struct {
	table *table
	plans *plans

	byShard []map[logID]packedLog // guarded by the shard's mu
}

// A logID is a seeded hash of key and partition. With 10 million keys, the chance of any collision
// within a shard is 1 in 300 million. Storing keys would take a third more memory.
type logID uint64

func (t *stepTable) idOf(r *record) logID {
	return logID(maphash.String(t.table.seed, r.key())) + logID(tagPartition(r.tag, t.table.width))
}

// A packedLog has the Oldest time of a steps.Log in 8 bytes, its writer ID (Own) in 4, and its
// encoding relative to that time. The writer ID tells this copy's takes from those of other nodes
// in a merge.
type packedLog string

func packLog(log *steps.Log) packedLog {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 512), uint64(log.Oldest()))
	return packedLog(log.Append(binary.BigEndian.AppendUint32(b, log.Own()), log.Oldest()))
}

func (p packedLog) oldest() bucket.Instant {
	return bucket.Instant(binary.BigEndian.Uint64([]byte(p[:8])))
}

func (p packedLog) unpack() (log steps.Log) {
	if p != "" {
		log, _ = steps.Decode(string(p[12:]), p.oldest(), binary.BigEndian.Uint32([]byte(p[8:12]))) // packLog has encoded it
	}
	return log
}

func slide(log *steps.Log, now bucket.Instant, p *bucket.Plan) {
	log.Slide(now-bucket.Instant(p.Limit().Per), bucket.Instant(bucket.Never))
}

// timeToFree returns the time until the given tokens of log, or all, have left a window of that period.
func timeToFree(log *steps.Log, now bucket.Instant, period time.Duration, tokens int64) time.Duration {
	start := now - bucket.Instant(period)
	return log.Freeing(tokens, start).Sub(start)
}

func (st *State) setSteps(now bucket.Instant, log *steps.Log) {
	st.Steps = string(log.Append(make([]byte, 0, 256), now))
	st.Debt, st.Left = log.Tokens(), timeToFree(log, now, st.Limit.Per, bucket.MaxDebt)
}

// The methods below require the shard lock.

func (t *stepTable) slides(r *record) bool { return r != nil && t.plans.at(r.plan()).Slides() }

// has reports whether r has a log. A log outlives refunded tokens, so that outdated copies cannot bring them back.
func (t *stepTable) has(i int, r *record) bool {
	return t.slides(r) && t.byShard[i][t.idOf(r)] != ""
}

// load returns a copy of the log of r, which may be nil or under another kind of limit.
func (t *stepTable) load(i int, r *record) (log steps.Log) {
	if t.slides(r) {
		log = t.byShard[i][t.idOf(r)].unpack()
	}
	return log
}

// save makes log the state of r, and sets the bucket.
func (t *stepTable) save(now bucket.Instant, i int, r *record, log *steps.Log) {
	slide(log, now, t.plans.at(r.plan()))
	r.bucket = bucket.SlidingBucket(log.Tokens(), max(now, log.Freeing(bucket.MaxDebt, now)))
	if log.IsEmpty() {
		t.drop(i, r)
		return
	}
	if t.byShard[i] == nil {
		t.byShard[i] = make(map[logID]packedLog)
	}
	t.byShard[i][t.idOf(r)] = packLog(log)
}

func (t *stepTable) drop(i int, r *record) {
	if t.byShard[i] == nil {
		return
	}
	delete(t.byShard[i], t.idOf(r))
	if len(t.byShard[i]) == 0 {
		t.byShard[i] = nil
	}
}

// lower applies change to r's log, and returns the tokens freed.
func (t *stepTable) lower(now bucket.Instant, i int, r *record, change func(*steps.Log)) int64 {
	log, before := t.load(i, r), r.bucket.Debt()
	change(&log)
	t.save(now, i, r, &log)
	return before - r.bucket.Debt()
}

// refund returns how many of the tokens were still in the window.
func (t *stepTable) refund(now bucket.Instant, i int, r *record, take steps.TakeID, tokens int64) int64 {
	return t.lower(now, i, r, func(log *steps.Log) { log.Refund(take, tokens) })
}

// expire frees tokens that left the window, and reports whether there may have been any.
func (t *stepTable) expire(now bucket.Instant, i int, r *record) bool {
	packed, ok := t.byShard[i][t.idOf(r)]
	if !ok || now.Sub(packed.oldest()) < t.plans.at(r.plan()).Limit().Per {
		return false
	}
	log := t.load(i, r)
	t.save(now, i, r, &log)
	return true
}

func (t *stepTable) loadUnder(now bucket.Instant, i int, r *record, p *bucket.Plan) steps.Log {
	log := t.load(i, r)
	slide(&log, now, p)
	return log
}

// syncLog logs any debt beyond r's log as a new take. from is r's previous plan.
func (t *stepTable) syncLog(now bucket.Instant, i int, r *record, from *bucket.Plan) {
	plan := t.plans.at(r.plan())
	if !plan.Slides() {
		t.drop(i, r)
		return
	}
	log := t.loadUnder(now, i, r, plan)
	if plan.Resolution() < from.Resolution() { // the newest step may be rounded up too far
		log.Slide(now-bucket.Instant(plan.Limit().Per), now)
	}
	if tokens := r.bucket.Debt() - log.Tokens(); tokens > 0 {
		log.Add(r.bucket.LastTake(), plan.Resolution(), tokens)
	}
	t.save(now, i, r, &log)
}

// latest identifies r's last take, or is 0 without a sliding window.
func (t *stepTable) latest(i int, r *record) steps.TakeID {
	log := t.load(i, r)
	return log.Latest()
}

// setTimes corrects d, which took nothing, from r's log. lacking is the request's shortfall.
func (t *stepTable) setTimes(now bucket.Instant, i int, r *record, p *bucket.Plan, lacking int64, d *bucket.Decision) {
	log := t.loadUnder(now, i, r, p)
	if log.Tokens() == 0 {
		return
	}
	d.ResetAfter = timeToFree(&log, now, p.Limit().Per, bucket.MaxDebt)
	if lacking > 0 && d.RetryAfter != bucket.Never {
		d.RetryAfter = timeToFree(&log, now, p.Limit().Per, lacking)
	}
}

// expireReturnable makes the oldest reservations nonrefundable once their takes leave the window.
func (xs *extraTable) expireReturnable(i int, r *record) {
	open := xs.returnableOf(i, r)
	if open == nil {
		return
	}
	var gone []*reservation
	log := xs.steps.load(i, r)
	for res := range open.all {
		if log.Has(res.take) {
			break
		}
		gone = append(gone, res)
	}
	for _, res := range gone {
		xs.endReturnable(i, res)
	}
}

// syncAfterWrite extends syncLog: debt from another kind of limit becomes one take, to which its
// reservations then belong.
func (xs *extraTable) syncAfterWrite(now bucket.Instant, i int, r *record, from *bucket.Plan) {
	xs.steps.syncLog(now, i, r, from)
	open := xs.returnableOf(i, r)
	if open == nil || !xs.steps.slides(r) || from == xs.plans.at(r.plan()) {
		return
	}
	if !from.Slides() {
		take, below := xs.steps.latest(i, r), int64(0)
		// least is the lowest debt since res was made, and below is the cost of older ones in the
		// take.
		for res, least := range open.all {
			res.take = 0
			if least-below >= res.cost { // otherwise refill has replaced some of its tokens
				res.take, below = take, below+res.cost
			}
		}
	}
	xs.expireReturnable(i, r)
}
