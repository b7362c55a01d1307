package steps

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/noriahq/noria/bucket"
)

// A take is one charge to a sliding window, and a writer is the copy of the Log that recorded it. A
// step groups consecutive takes that expire together.

// The encoding is part of saved state. An empty Log is "". Other logs are a list of varints, except
// for the 4 bytes of each ID:
//
//	writers, then for each: ID, number of its last take, time (signed)
//	steps, and if there are any: time of the first (signed), unit
//	for each step: 4 * units since the step before + form, and the numbers of that form
//
// Times are nanoseconds from an origin that the caller chooses. The unit divides all gaps, so most steps take one byte.

// The forms of a step. The short ones continue the takes of the step before, with one token each and no refund.
const (
	formSingle = iota // one take
	formRun           // the number of takes
	formFull          // index of the writer, number of the first take, further takes, tokens taken, tokens returned
)

const (
	// MaxBytes bounds the encoding of a Log after Slide.
	MaxBytes = 4608

	maxWriters = maxSteps + maxIdleWriters
	maxTime    = 1 << 60
)

// ErrCorrupt means that bytes are not the encoding of a Log.
var ErrCorrupt = errors.New("corrupt steps of a sliding window")

// Own returns this copy's writer ID. It is not encoded, because no other copy may use it.
func (l *Log) Own() uint32 { return l.own }

// Append appends the encoding of l to b.
func (l *Log) Append(b []byte, origin bucket.Instant) []byte {
	if l.IsEmpty() {
		return b
	}
	b = appendNumbers(b, int64(len(l.writers)))
	for _, w := range l.writers {
		b = appendNumbers(binary.BigEndian.AppendUint32(b, w.last.writer()), int64(w.last.number()))
		b = binary.AppendVarint(b, int64(w.at-origin))
	}
	b = appendNumbers(b, int64(len(l.steps)))
	if len(l.steps) == 0 {
		return b
	}
	at, unit, last := l.steps[0].at, l.unit(), TakeID(0)
	b = appendNumbers(binary.AppendVarint(b, int64(at-origin)), unit)
	for _, s := range l.steps {
		switch head, further := 4*(int64(s.at-at)/unit), int64(s.last-s.first); {
		case s.first != last+1 || s.taken != further+1 || s.returned != 0:
			b = appendNumbers(b, head+formFull, int64(l.findWriter(s.first.writer())), int64(s.first.number()),
				further, s.taken, s.returned)
		case further > 0:
			b = appendNumbers(b, head+formRun, s.taken)
		default:
			b = appendNumbers(b, head+formSingle)
		}
		at, last = s.at, s.last
	}
	return b
}

// unit returns the greatest common divisor of the gaps between the steps.
func (l *Log) unit() (unit int64) {
	for i := 1; i < len(l.steps) && unit != 1; i++ {
		for gap := int64(l.steps[i].at - l.steps[i-1].at); gap != 0; {
			unit, gap = gap, unit%gap
		}
	}
	return max(unit, 1)
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// Decode undoes Append. The argument own is the result of Own, or 0 for the log of another copy.
func Decode(data string, origin bucket.Instant, own uint32) (Log, error) {
	if data == "" {
		return Log{}, nil
	}
	l, r := Log{own: own}, reader{data: data}
	for range r.number(1, maxWriters) {
		id := r.id()
		r.require(id != 0 && l.findWriter(id) < 0)
		l.writers = append(l.writers, writer{last: TakeID(id)<<32 | TakeID(r.number(1, math.MaxUint32)), at: origin + r.time()})
	}
	if n := r.number(0, maxSteps); n > 0 {
		l.steps = make([]step, n, n+1)
		l.readSteps(&r, origin)
	}
	if r.failed || r.data != "" {
		return Log{}, ErrCorrupt
	}
	return l, nil
}

func (l *Log) readSteps(r *reader, origin bucket.Instant) {
	at, unit := r.time(), r.number(1, maxTime)
	maxHead := 4*(maxTime/unit) + formFull
	var last, latest TakeID // of the step before, and of its writer
	for i := range l.steps {
		s, head := &l.steps[i], r.number(0, maxHead)
		at += bucket.Instant(head / 4 * unit)
		*s = step{first: last + 1, last: last + 1, at: origin + at, taken: 1}
		switch head % 4 {
		case formRun:
			s.taken = r.number(2, math.MaxUint32)
			s.last = last + TakeID(s.taken)
		case formFull:
			latest = l.writers[r.number(0, int64(len(l.writers))-1)].last
			s.first = TakeID(latest.writer())<<32 | TakeID(r.number(1, math.MaxUint32))
			s.last, s.taken = s.first+TakeID(r.number(0, math.MaxUint32)), r.number(1, bucket.MaxDebt)
			s.returned = r.number(0, s.taken-1)
		}
		r.require(head%4 <= formFull && at <= maxTime && s.first.number() != 0 && s.first <= s.last && s.last <= latest)
		last = s.last
	}
}

// A reader reads an encoding. It returns values in range even after it has failed.
type reader struct {
	data   string
	failed bool
}

func (r *reader) require(ok bool) { r.failed = r.failed || !ok }

func (r *reader) number(least, most int64) int64 {
	n, size := binary.Uvarint([]byte(r.data[:min(len(r.data), binary.MaxVarintLen64)]))
	r.require(size > 0 && n >= uint64(least) && n <= uint64(most))
	if r.failed {
		return least
	}
	r.data = r.data[size:]
	return int64(n)
}

func (r *reader) time() bucket.Instant {
	zigzag := r.number(0, 2*maxTime)
	return bucket.Instant(zigzag>>1 ^ -(zigzag & 1))
}

func (r *reader) id() (id uint32) {
	r.require(len(r.data) >= 4)
	if !r.failed {
		id, r.data = binary.BigEndian.Uint32([]byte(r.data[:4])), r.data[4:]
	}
	return id
}
