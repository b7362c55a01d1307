package peer

import (
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// maxInFlight is how many batches may await a response. With one, the peer idles while a response
// travels. With more, batches are smaller, and each costs as much as 30 requests. So a near peer
// gets one at a time.
const maxInFlight = 2

// near is the round trip below which a second batch in flight costs more than it saves.
const near = 300 * time.Microsecond

// flight holds the requests of one stream that are sent, or about to be sent, and not done.
type flight struct {
	next    uint64 // the number of the next request
	batches [maxInFlight]batch
}

// batch holds the requests of one message.
type batch struct {
	first   uint64 // the number of the first request
	entries []entry
	sent    moment
	pending int // entries that the peer has not answered; the batch is free at 0
}

var (
	errNotAsked = errors.New("no open asks have them")
	errTwice    = errors.New("it is answered twice")
)

// drop removes and returns the requests of b that have expired at m. The batch must not be sent
// yet. heard is the peer's last sign of life.
func (b *batch) drop(m moment, heard lastContact) (dead []*protocol.Ask) {
	kept := b.entries[:0]
	for _, e := range b.entries {
		if e.endsUnsent(m, heard) {
			e.ask.Unsent = true
			dead = append(dead, e.ask)
			continue
		}
		kept = append(kept, e)
	}
	b.entries = kept
	return dead
}

// encode appends a frame with the requests of b to buf.
func (b *batch) encode(buf []byte, m moment, lane protocol.Lane) []byte {
	buf = appendSeq(buf, b.first)
	for i := range b.entries {
		e := &b.entries[i]
		wait := e.left(m)
		if lane.MayBlock() {
			wait = max(wait, after(e.made, e.ask.Patience)-m.now)
		}
		buf = appendAsk(buf, e.ask, wait)
	}
	return buf
}

// free returns an empty batch. It panics if all are in use, which session.slots prevents.
func (f *flight) free() *batch {
	for i := range f.batches {
		if b := &f.batches[i]; b.pending == 0 {
			b.first, b.entries = f.next, b.entries[:0]
			return b
		}
	}
	panic("peer: no batch is free")
}

// markSent records that b is sent at m.
func (f *flight) markSent(b *batch, m moment) {
	b.sent, b.pending = m, len(b.entries)
	f.next += uint64(len(b.entries))
}

// oldest returns the time at which the oldest unanswered batch was sent, or never if there is none.
func (f *flight) oldest() instant {
	first := never
	for i := range f.batches {
		if b := &f.batches[i]; b.pending > 0 {
			first = min(first, b.sent.now)
		}
	}
	return first
}

// claim appends the requests for n responses, numbered from seq, to asks. One that is already done
// appears as nil. It also returns their batch, which is free once nothing is pending.
func (f *flight) claim(seq uint64, n int, asks []*protocol.Ask) (_ []*protocol.Ask, of *batch, err error) {
	for i := range f.batches {
		b := &f.batches[i]
		from := seq - b.first
		if b.pending == 0 || seq < b.first || from >= uint64(len(b.entries)) || uint64(n) > uint64(len(b.entries))-from {
			continue
		}
		for j := range b.entries[from : from+uint64(n)] {
			e := &b.entries[int(from)+j]
			if e.answered {
				return asks, nil, fmt.Errorf("number %d: %w", seq+uint64(j), errTwice)
			}
			asks = append(asks, e.ask)
			e.ask, e.answered = nil, true
			b.pending--
		}
		return asks, b, nil
	}
	return asks, nil, fmt.Errorf("numbers %d to %d: %w", seq, seq+uint64(n)-1, errNotAsked)
}

// expire returns the requests that have expired at m, and when the next is due. It removes those in
// dead, although their batches still await responses. Those in late stay, because they have
// Patience left.
func (f *flight) expire(m moment, heard lastContact) (dead, late []*protocol.Ask, next instant) {
	next = never
	for i := range f.batches {
		for j := range f.batches[i].entries {
			e := &f.batches[i].entries[j]
			switch {
			case e.ask == nil:
				continue
			case !e.ends(m, heard):
			case e.extendToPatience(m):
				late = append(late, e.ask)
			default:
				dead = append(dead, e.ask)
				e.ask = nil
				continue
			}
			next = min(next, e.due(m))
		}
	}
	return dead, late, next
}

// clear removes and returns all requests, and resets f for a new stream.
func (f *flight) clear() []*protocol.Ask {
	dead, _, _ := f.expire(moment{now: never, wall: never}, lastContact{})
	for i := range f.batches {
		clear(f.batches[i].entries)
		f.batches[i] = batch{entries: f.batches[i].entries[:0]}
	}
	f.next = 1
	return dead
}

// instant is a time since the Transport was made, on the monotonic clock.
type instant = time.Duration

// never is an instant that no clock reaches.
const never instant = 1<<63 - 1

// entry holds an unfinished request, in exactly one queue or batch. Whoever removes the request
// under that lock calls Done, so Done is called exactly once.
type entry struct {
	ask      *protocol.Ask // nil after the request was removed
	made     instant       // when the request was made
	deadline instant       // when the request ends, unless the peer has sent something meanwhile; not after the field last
	last     instant       // when the request ends even if the peer sends something
	until    instant       // when the request ends even if this process was stalled; in real time
	bytes    int32         // the size that measure returned
	answered bool          // in a batch: the peer has answered, perhaps too late
	isLate   bool          // the request was reported as late before it was sent
}

// newEntry returns the entry of a request that is made at m.
func newEntry(a *protocol.Ask, m moment, size int) entry {
	longest := max(a.Wait, a.Most)
	return entry{
		ask:      a,
		made:     m.now,
		deadline: after(m.now, a.Wait),
		last:     after(m.now, longest),
		until:    after(after(m.wall, longest), maxStallExtension),
		bytes:    int32(size),
	}
}

// after adds a duration to an instant. The result saturates just below never.
func after(from, wait instant) instant { return from + min(wait, never-1-from) }

// A lastContact is when a peer last sent something, and its normal response time.
type lastContact struct {
	at, lag       instant
	keepsLateAsks bool // see link.keepsLateAsks
}

// ends reports whether e's request has expired at m. If the peer has sent something within the
// request's Wait and its own lag, it is slow or far away and not lost, and the deadline is
// extended.
func (e *entry) ends(m moment, heard lastContact) bool {
	if e.deadline <= m.now {
		e.deadline = max(e.deadline, min(after(after(max(heard.at, e.made), heard.lag), e.ask.Wait), e.last))
	}
	return e.due(m) <= m.now
}

// endsUnsent is ends for a request that is not sent yet. If that request may stay for its Patience,
// it is reported as late instead.
func (e *entry) endsUnsent(m moment, heard lastContact) bool {
	if !e.ends(m, heard) {
		return e.isLate && !heard.keepsLateAsks
	}
	if !heard.keepsLateAsks || !e.extendToPatience(m) {
		return true
	}
	e.isLate = true
	e.ask.Late()
	return false
}

// extendToPatience extends e, which has expired at m, to the Patience of its request. It returns false if
// that has passed too.
func (e *entry) extendToPatience(m moment) bool {
	end := after(e.made, e.ask.Patience)
	if end <= max(e.last, m.now) {
		return false
	}
	e.deadline, e.last, e.until = end, end, after(after(m.wall, end-m.now), maxStallExtension)
	return true
}

// due returns the instant at which e must be checked next, given the stalls up to m. A later stall
// may make that instant earlier.
func (e *entry) due(m moment) instant { return min(e.deadline, e.until-m.stalled()) }

// left returns how much time the request of e has left at m.
func (e *entry) left(m moment) time.Duration { return min(e.last-m.now, e.until-m.wall) }

// queue is a ring buffer of entries. It grows as needed; its owner limits it.
type queue struct {
	ring  []entry // its length is a power of two, or 0
	head  int
	n     int
	bytes int // the sum over all entries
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

// pop moves entries from the front to dst, up to the given number of checks and size in bytes. The
// first entry always fits.
func (q *queue) pop(dst []entry, checks, size int) []entry {
	taken := 0
	for ; taken < q.n; taken++ {
		e := q.at(taken)
		checks -= len(e.ask.Checks)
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

// expire moves the requests that have expired at m to the slice dead, and returns the time at which
// the next request is due.
func (q *queue) expire(m moment, heard lastContact, dead []*protocol.Ask) ([]*protocol.Ask, instant) {
	next, kept := never, 0
	for i := range q.n {
		e := *q.at(i)
		if e.endsUnsent(m, heard) {
			e.ask.Unsent = true
			dead = append(dead, e.ask)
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

// clear moves all requests to the slice dead.
func (q *queue) clear(dead []*protocol.Ask) []*protocol.Ask {
	dead, _ = q.expire(moment{now: never, wall: never}, lastContact{}, dead)
	return dead
}
