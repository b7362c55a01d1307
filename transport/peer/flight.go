package peer

import (
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
)

// inFlight is how many batches may be unanswered. With one batch, the peer is idle while an answer is on its way. With more,
// batches are smaller. That is expensive: between processes, the overhead of a batch equals the cost of 30 asks. So a near
// peer gets only one batch at a time.
const inFlight = 2

// near is the round trip below which a peer counts as near. For a near peer, a second batch in flight saves little
// waiting, and the smaller batches cost more than that saves.
const near = 300 * time.Microsecond

// flight holds the asks of one stream that are sent, or about to be sent, and not done.
type flight struct {
	next    uint64 // the number of the next ask
	batches [inFlight]batch
}

// batch holds the asks of one message.
type batch struct {
	first   uint64 // the number of the first ask
	entries []entry
	sent    moment
	owed    int // entries that the peer has not answered; the batch is free at 0
}

var (
	errNotAsked = errors.New("no open asks have them")
	errTwice    = errors.New("it is answered twice")
)

// drop removes and returns the asks of b that have expired at m. The batch must not be sent yet. The argument heard is
// the peer's last sign of life.
func (b *batch) drop(m moment, heard signOfLife) (dead []*protocol.Ask) {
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

// encode appends a frame with the asks of b to buf.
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
		if b := &f.batches[i]; b.owed == 0 {
			b.first, b.entries = f.next, b.entries[:0]
			return b
		}
	}
	panic("peer: no batch is free")
}

// markSent records that b is sent at m.
func (f *flight) markSent(b *batch, m moment) {
	b.sent, b.owed = m, len(b.entries)
	f.next += uint64(len(b.entries))
}

// oldest returns the time at which the oldest unanswered batch was sent, or the constant never if there is none.
func (f *flight) oldest() instant {
	first := never
	for i := range f.batches {
		if b := &f.batches[i]; b.owed > 0 {
			first = min(first, b.sent.now)
		}
	}
	return first
}

// claim finds the asks for n answers, of which the first has the number seq, and appends them to asks. An ask that is
// done already appears as nil. claim also returns the batch of these asks, which is free again when it owes no more
// answers.
func (f *flight) claim(seq uint64, n int, asks []*protocol.Ask) (_ []*protocol.Ask, of *batch, err error) {
	for i := range f.batches {
		b := &f.batches[i]
		from := seq - b.first
		if b.owed == 0 || seq < b.first || from >= uint64(len(b.entries)) || uint64(n) > uint64(len(b.entries))-from {
			continue
		}
		for j := range b.entries[from : from+uint64(n)] {
			e := &b.entries[int(from)+j]
			if e.answered {
				return asks, nil, fmt.Errorf("number %d: %w", seq+uint64(j), errTwice)
			}
			asks = append(asks, e.ask)
			e.ask, e.answered = nil, true
			b.owed--
		}
		return asks, b, nil
	}
	return asks, nil, fmt.Errorf("numbers %d to %d: %w", seq, seq+uint64(n)-1, errNotAsked)
}

// expire returns the asks that have expired at m, and the time at which the next ask is due. It removes those in the result
// dead, whose batches still wait for the peer's answers. Those in the result late stay, because they have patience left.
func (f *flight) expire(m moment, heard signOfLife) (dead, late []*protocol.Ask, next instant) {
	next = never
	for i := range f.batches {
		for j := range f.batches[i].entries {
			e := &f.batches[i].entries[j]
			switch {
			case e.ask == nil:
				continue
			case !e.ends(m, heard):
			case e.linger(m):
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

// clear removes and returns all asks, and resets f for a new stream.
func (f *flight) clear() []*protocol.Ask {
	dead, _, _ := f.expire(moment{now: never, wall: never}, signOfLife{})
	for i := range f.batches {
		clear(f.batches[i].entries)
		f.batches[i] = batch{entries: f.batches[i].entries[:0]}
	}
	f.next = 1
	return dead
}

// instant is a time since the Transport was made, on the monotonic clock.
type instant = time.Duration

// The constant never is an instant that no clock reaches.
const never instant = 1<<63 - 1

// entry holds an ask that is not done, in a queue or in a batch. An ask is in one entry only. The code that removes the ask
// holds the lock of that queue or batch, and then calls Done. So Done is called exactly once.
type entry struct {
	ask      *protocol.Ask // nil after the ask was removed
	made     instant       // when the ask was made
	deadline instant       // when the ask ends, unless the peer has sent something meanwhile; not after the field last
	last     instant       // when the ask ends even if the peer sends something
	until    instant       // when the ask ends even if this process was stalled; in real time
	bytes    int32         // the size that measure returned
	answered bool          // in a batch: the peer has answered, perhaps too late
	isLate   bool          // the ask was reported as late before it was sent
}

// newEntry returns the entry of an ask that is made at m.
func newEntry(a *protocol.Ask, m moment, size int) entry {
	longest := max(a.Wait, a.Most)
	return entry{
		ask:      a,
		made:     m.now,
		deadline: after(m.now, a.Wait),
		last:     after(m.now, longest),
		until:    after(after(m.wall, longest), stallMost),
		bytes:    int32(size),
	}
}

// after adds a duration to an instant. The result saturates just below the constant never.
func after(from, wait instant) instant { return from + min(wait, never-1-from) }

// A signOfLife is the last time at which a peer sent something, and how long its answers take anyway.
type signOfLife struct {
	at, lag   instant
	keepsLate bool // see link.keepsLate
}

// ends reports whether e's ask has expired at m. If the peer has sent something within the ask's Wait and its own lag, it is
// slow or far away and not lost, and the deadline is extended.
func (e *entry) ends(m moment, heard signOfLife) bool {
	if e.deadline <= m.now {
		e.deadline = max(e.deadline, min(after(after(max(heard.at, e.made), heard.lag), e.ask.Wait), e.last))
	}
	return e.due(m) <= m.now
}

// endsUnsent is ends for an ask that is not sent yet. If that ask may stay for its Patience, it is reported as late instead.
func (e *entry) endsUnsent(m moment, heard signOfLife) bool {
	if !e.ends(m, heard) {
		return e.isLate && !heard.keepsLate
	}
	if !heard.keepsLate || !e.linger(m) {
		return true
	}
	e.isLate = true
	e.ask.Late()
	return false
}

// linger extends e, which has expired at m, to the Patience of its ask. It returns false if that has passed too.
func (e *entry) linger(m moment) bool {
	end := after(e.made, e.ask.Patience)
	if end <= max(e.last, m.now) {
		return false
	}
	e.deadline, e.last, e.until = end, end, after(after(m.wall, end-m.now), stallMost)
	return true
}

// due returns the instant at which e must be checked next, given the stalls up to m. A later stall may make that
// instant earlier.
func (e *entry) due(m moment) instant { return min(e.deadline, e.until-m.stalled()) }

// left returns how much time the ask of e has left at m.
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

// pop moves entries from the front to dst, up to the given number of checks and size in bytes. The first entry always fits.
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

// expire moves the asks that have expired at m to the slice dead, and returns the time at which the next ask is due.
func (q *queue) expire(m moment, heard signOfLife, dead []*protocol.Ask) ([]*protocol.Ask, instant) {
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

// clear moves all asks to the slice dead.
func (q *queue) clear(dead []*protocol.Ask) []*protocol.Ask {
	dead, _ = q.expire(moment{now: never, wall: never}, signOfLife{}, dead)
	return dead
}
