package peer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// This file tracks each protocol.Request until it completes or times out. It has three timeouts:
// Wait is the idle timeout, MaxWait caps its extensions while the peer is active, and Timeout is
// the overall timeout. A request that is past the first two but within Timeout is late: its caller
// is notified, and can still get the response.

// maxInFlight bounds the batches awaiting a response. With one, the peer idles while responses
// travel. More makes batches smaller, and each costs as much as 30 requests.
const maxInFlight = 2

// Below lowLatencyRTT, a second batch costs more than it saves, so only one is in flight.
const lowLatencyRTT = 300 * time.Microsecond

// inFlightBatches tracks a stream's dequeued, unfinished requests.
type inFlightBatches struct {
	next     uint64 // next sequence number
	batches  [maxInFlight]batch
	deferred []batch // those that the peer has deferred: see deferred.go
}

func (f *inFlightBatches) all(yield func(*batch) bool) {
	for _, list := range [...][]batch{f.batches[:], f.deferred} {
		for i := range list {
			if !yield(&list[i]) {
				return
			}
		}
	}
}

// batch holds the requests of one message.
type batch struct {
	first   uint64 // first sequence number
	entries []entry
	sent    moment
	pending int // outstanding responses; 0 means free
}

var (
	errUnknownRequest    = errors.New("no open requests have them")
	errDuplicateResponse = errors.New("it is answered twice")
)

// drop removes and returns the expired requests of an unsent batch.
func (b *batch) drop(m moment, heard lastContact) (dead []*protocol.Request) {
	kept := b.entries[:0]
	for _, e := range b.entries {
		if e.expiredUnsent(m, heard) {
			e.request.Unsent = true
			dead = append(dead, e.request)
			continue
		}
		kept = append(kept, e)
	}
	b.entries = kept
	return dead
}

func (b *batch) encode(buf []byte, m moment, lane protocol.Lane) []byte {
	buf = appendSeq(buf, b.first)
	for i := range b.entries {
		e := &b.entries[i]
		wait := e.remaining(m)
		if lane.MayBlock() {
			wait = max(wait, after(e.created, e.request.Timeout)-m.now)
		}
		buf = appendRequest(buf, e.request, wait)
	}
	return buf
}

// free returns an empty batch. It panics if all are in use, which session.slots prevents.
func (f *inFlightBatches) free() *batch {
	for i := range f.batches {
		if b := &f.batches[i]; b.pending == 0 {
			b.first, b.entries = f.next, b.entries[:0]
			return b
		}
	}
	panic("peer: no batch is free")
}

func (f *inFlightBatches) markSent(b *batch, m moment) {
	b.sent, b.pending = m, len(b.entries)
	f.next += uint64(len(b.entries))
}

// markDeferred reports whether it has moved the batch that starts at seq out of its slot.
func (f *inFlightBatches) markDeferred(seq uint64) bool {
	i := slices.IndexFunc(f.batches[:], func(b batch) bool { return b.first == seq && b.pending > 0 })
	if i < 0 || len(f.deferred) == maxDeferredBatches {
		return false
	}
	f.deferred, f.batches[i] = append(f.deferred, f.batches[i]), batch{}
	return true
}

// dropDeferred reports whether b, which is complete, was deferred. b is invalid afterward.
func (f *inFlightBatches) dropDeferred(b *batch) bool {
	for i := range f.deferred {
		if b == &f.deferred[i] {
			f.deferred = slices.Delete(f.deferred, i, i+1)
			return true
		}
	}
	return false
}

func (f *inFlightBatches) isEmpty() bool { return f.oldest() == never && len(f.deferred) == 0 }

// oldest returns the earliest send time of a batch that holds a slot, or never.
func (f *inFlightBatches) oldest() instant {
	first := never
	for i := range f.batches {
		if b := &f.batches[i]; b.pending > 0 {
			first = min(first, b.sent.now)
		}
	}
	return first
}

// claim removes and appends the n requests from seq on, with nil for expired ones, and returns
// their batch.
func (f *inFlightBatches) claim(seq uint64, n int, requests []*protocol.Request) (_ []*protocol.Request, of *batch, err error) {
	for b := range f.all {
		from := seq - b.first
		if b.pending == 0 || seq < b.first || from >= uint64(len(b.entries)) || uint64(n) > uint64(len(b.entries))-from {
			continue
		}
		for j := range b.entries[from : from+uint64(n)] {
			e := &b.entries[int(from)+j]
			if e.responded {
				return requests, nil, fmt.Errorf("number %d: %w", seq+uint64(j), errDuplicateResponse)
			}
			requests = append(requests, e.request)
			e.request, e.responded = nil, true
			b.pending--
		}
		return requests, b, nil
	}
	return requests, nil, fmt.Errorf("numbers %d to %d: %w", seq, seq+uint64(n)-1, errUnknownRequest)
}

// expire returns the expired requests and the next deadline. Those past all timeouts (dead) are
// removed, though their batches still await responses. Late ones keep waiting.
func (f *inFlightBatches) expire(m moment, heard lastContact) (dead, late []*protocol.Request, next instant) {
	next = never
	for b := range f.all {
		for j := range b.entries {
			e := &b.entries[j]
			switch {
			case e.request == nil:
				continue
			case !e.expired(m, heard):
			case e.extendAsLate(m):
				late = append(late, e.request)
			default:
				dead = append(dead, e.request)
				e.request = nil
				continue
			}
			next = min(next, e.due(m))
		}
	}
	return dead, late, next
}

// clear removes and returns all requests, and resets f for a new stream.
func (f *inFlightBatches) clear() []*protocol.Request {
	dead, _, _ := f.expire(moment{now: never, wall: never}, lastContact{})
	for i := range f.batches {
		clear(f.batches[i].entries)
		f.batches[i] = batch{entries: f.batches[i].entries[:0]}
	}
	f.next, f.deferred = 1, nil
	return dead
}

// instant is a time since the Transport was made, on the monotonic clock.
type instant = time.Duration

// never is an instant that no clock reaches.
const never instant = 1<<63 - 1

// An entry holds a pending request in exactly one queue or batch. Whoever removes it under that
// lock calls Done, exactly once.
type entry struct {
	request      *protocol.Request // nil once removed
	created      instant
	deadline     instant // from Request.Wait; extended while the peer is active
	maxDeadline  instant // from Request.MaxWait; caps deadline
	wallDeadline instant // in real time, including stalls
	bytes        int32   // by maxEncodedSize
	responded    bool    // possibly too late
	isLate       bool    // reported as late while queued
}

func newEntry(req *protocol.Request, m moment, size int) entry {
	longest := max(req.Wait, req.MaxWait)
	return entry{
		request:      req,
		created:      m.now,
		deadline:     after(m.now, req.Wait),
		maxDeadline:  after(m.now, longest),
		wallDeadline: after(after(m.wall, longest), maxStallExtension),
		bytes:        int32(size),
	}
}

// after returns from + wait, saturating just below never.
func after(from, wait instant) instant { return from + min(wait, never-1-from) }

// A lastContact is when a peer last sent something, and its normal response time.
type lastContact struct {
	at, lag           instant
	keepsLateRequests bool // see link.keepsLateRequests
}

// expired reports whether e has timed out. It extends the deadline if the peer was active within
// Request.Wait plus its lag, and is thus slow rather than lost.
func (e *entry) expired(m moment, heard lastContact) bool {
	if e.deadline <= m.now {
		e.deadline = max(e.deadline, min(after(after(max(heard.at, e.created), heard.lag), e.request.Wait), e.maxDeadline))
	}
	return e.due(m) <= m.now
}

// expiredUnsent is expired for a queued request, which may be kept and reported as late instead.
func (e *entry) expiredUnsent(m moment, heard lastContact) bool {
	if !e.expired(m, heard) {
		return e.isLate && !heard.keepsLateRequests
	}
	if !heard.keepsLateRequests || !e.extendAsLate(m) {
		return true
	}
	e.isLate = true
	e.request.Late()
	return false
}

// extendAsLate extends an expired e to Request.Timeout, unless that has passed too.
func (e *entry) extendAsLate(m moment) bool {
	end := after(e.created, e.request.Timeout)
	if end <= max(e.maxDeadline, m.now) {
		return false
	}
	e.deadline, e.maxDeadline, e.wallDeadline = end, end, after(after(m.wall, end-m.now), maxStallExtension)
	return true
}

// due returns when to check e next. A later stall may move that earlier.
func (e *entry) due(m moment) instant { return min(e.deadline, e.wallDeadline-m.stalled()) }

func (e *entry) remaining(m moment) time.Duration {
	return min(e.maxDeadline-m.now, e.wallDeadline-m.wall)
}

// queue is a growable ring buffer, bounded by its user.
type queue struct {
	ring  []entry // its length is a power of two, or 0
	head  int
	n     int
	bytes int // total
}

func (q *queue) at(i int) *entry { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

func (q *queue) push(e entry) {
	if q.n == len(q.ring) {
		q.grow()
	}
	q.n++
	q.bytes += int(e.bytes)
	*q.at(q.n - 1) = e
}

func (q *queue) grow() {
	ring := make([]entry, max(64, 2*len(q.ring)))
	for i := range q.n {
		ring[i] = *q.at(i)
	}
	q.ring, q.head = ring, 0
}

// pop moves entries to dst within the check and byte limits, and always at least one.
func (q *queue) pop(dst []entry, checks, size int) []entry {
	taken := 0
	for ; taken < q.n; taken++ {
		e := q.at(taken)
		checks -= len(e.request.Checks)
		size -= int(e.bytes)
		if taken > 0 && (checks < 0 || size < 0) {
			break
		}
		dst = append(dst, *e)
		q.bytes -= int(e.bytes)
		*e = entry{}
	}
	q.head = (q.head + taken) & max(0, len(q.ring)-1)
	q.n -= taken
	return dst
}

// expire moves expired requests to dead and returns the next deadline.
func (q *queue) expire(m moment, heard lastContact, dead []*protocol.Request) ([]*protocol.Request, instant) {
	next, kept := never, 0
	for i := range q.n {
		e := *q.at(i)
		if e.expiredUnsent(m, heard) {
			e.request.Unsent = true
			dead = append(dead, e.request)
			q.bytes -= int(e.bytes)
			continue
		}
		next = min(next, e.due(m))
		*q.at(kept) = e
		kept++
	}
	for i := kept; i < q.n; i++ {
		*q.at(i) = entry{}
	}
	q.n = kept
	return dead, next
}

func (q *queue) clear(dead []*protocol.Request) []*protocol.Request {
	dead, _ = q.expire(moment{now: never, wall: never}, lastContact{}, dead)
	return dead
}
