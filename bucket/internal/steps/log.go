// Package steps records when the tokens of one sliding window were taken, in a form that copies can merge.
//
// A Log is an observed-remove set with a version vector (Bieniusa et al., arXiv:1210.3368). Each
// copy that takes tokens is a writer, and numbers its takes. If a copy has seen a take and does not
// have it, the take has expired or was refunded. So a merge counts each take once, and an outdated
// copy brings back no refunded token.
package steps

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// maxSteps has room for two copies of 34 steps each. Beyond it, the nearest steps are joined,
	// so their tokens return late.
	maxSteps = 72

	// maxIdleWriters bounds the writers that have no steps left.
	maxIdleWriters = 8
)

// A TakeID identifies a take across copies of a Log, by writer and sequence number. It is never 0.
type TakeID uint64

func (n TakeID) writer() uint32 { return uint32(n >> 32) }
func (n TakeID) number() uint32 { return uint32(n) }

// A step has consecutive takes of one writer, whose tokens return together.
type step struct {
	first, last     TakeID
	at              bucket.Instant // no take was later
	taken, returned int64          // both only grow
}

func (s *step) tokens() int64 { return s.taken - s.returned }

// A writer is an entry of the version vector.
type writer struct {
	last TakeID         // its latest take that this copy has seen
	at   bucket.Instant // of that take's step
}

// A Log has the takes of one key. The zero Log is empty.
type Log struct {
	steps   []step // the oldest first; each has tokens
	writers []writer
	own     uint32 // the writer that this copy uses, or 0
}

// IsEmpty reports whether l has nothing that another copy could need.
func (l *Log) IsEmpty() bool { return len(l.writers) == 0 }

// Tokens returns the tokens in the window.
func (l *Log) Tokens() (sum int64) {
	for i := range l.steps {
		sum = bucket.AddDebts(sum, l.steps[i].tokens())
	}
	return sum
}

// Oldest returns the time of the entry that expires first. l must not be empty.
func (l *Log) Oldest() bucket.Instant {
	if len(l.steps) > 0 {
		return l.steps[0].at
	}
	return l.writers[0].at
}

// Freeing returns the time of the step whose expiry frees the given tokens, or all. If l has no
// tokens, it returns the argument none.
func (l *Log) Freeing(tokens int64, none bucket.Instant) bucket.Instant {
	for i := range l.steps {
		tokens -= l.steps[i].tokens()
		if tokens <= 0 || i == len(l.steps)-1 {
			return l.steps[i].at
		}
	}
	return none
}

// Add records a take. Its time is rounded up by less than the resolution, so that a period has few steps.
func (l *Log) Add(at bucket.Instant, resolution time.Duration, tokens int64) {
	if len(l.steps) > 0 {
		s, grid := &l.steps[len(l.steps)-1], bucket.Instant(max(resolution, 1))
		if at <= s.at && s.last == l.Latest() && s.last.number() < math.MaxUint32 && tokens <= bucket.MaxDebt-s.taken {
			s.last, s.taken = l.nextID(s.at), s.taken+tokens
			return
		}
		at = s.at + (max(at-s.at, 0)+grid-1)/grid*grid
	}
	l.joinDownTo(maxSteps - 1)
	name := l.nextID(at)
	l.steps = append(l.steps, step{first: name, last: name, at: at, taken: tokens})
}

// Latest returns the ID of this copy's last take, or 0.
func (l *Log) Latest() TakeID {
	if w := l.findWriter(l.own); w >= 0 {
		return l.writers[w].last
	}
	return 0
}

func (l *Log) nextID(at bucket.Instant) TakeID {
	if last := l.Latest(); last == 0 || last.number() == math.MaxUint32 {
		l.own = max(rand.Uint32(), 1)
		l.writers = append(l.writers, writer{last: TakeID(l.own) << 32, at: at})
	}
	w := &l.writers[l.findWriter(l.own)]
	w.last, w.at = w.last+1, max(w.at, at)
	return w.last
}

func (l *Log) findWriter(id uint32) int {
	return slices.IndexFunc(l.writers, func(w writer) bool { return w.last.writer() == id })
}

func (l *Log) findStep(take TakeID) int {
	return slices.IndexFunc(l.steps, func(s step) bool { return s.first <= take && take <= s.last })
}

// Has reports whether the step of a take is in the window.
func (l *Log) Has(take TakeID) bool { return l.findStep(take) >= 0 }

// Returned returns the tokens refunded to a take's step, or 0 if it has left the window.
func (l *Log) Returned(take TakeID) int64 {
	if i := l.findStep(take); i >= 0 {
		return l.steps[i].returned
	}
	return 0
}

// hasSeen reports whether l has or had a take.
func (l *Log) hasSeen(take TakeID) bool {
	w := l.findWriter(take.writer())
	return w >= 0 && take <= l.writers[w].last
}

// Refund returns tokens of a take, unless it has left the window.
func (l *Log) Refund(take TakeID, tokens int64) {
	if i := l.findStep(take); i >= 0 {
		l.steps[i].returned += min(tokens, l.steps[i].tokens())
		l.dropReturned()
	}
}

// Give refunds the oldest or the newest tokens.
func (l *Log) Give(tokens int64, oldest bool) {
	for i := range l.steps {
		if !oldest {
			i = len(l.steps) - 1 - i
		}
		given := min(tokens, l.steps[i].tokens())
		l.steps[i].returned += given
		tokens -= given
	}
	l.dropReturned()
}

// Clear refunds all tokens except the given ones.
func (l *Log) Clear(except map[TakeID]int64) {
	var kept [maxSteps]int64
	for take, tokens := range except {
		if i := l.findStep(take); i >= 0 {
			kept[i] = bucket.AddDebts(kept[i], tokens)
		}
	}
	for i := range l.steps {
		l.steps[i].returned = max(l.steps[i].returned, l.steps[i].taken-kept[i])
	}
	l.dropReturned()
}

func (l *Log) dropReturned() {
	l.steps = slices.DeleteFunc(l.steps, func(s step) bool { return s.tokens() == 0 })
}

// Slide removes the takes up to start, and moves those after end to end.
func (l *Log) Slide(start, end bucket.Instant) {
	l.steps = slices.DeleteFunc(l.steps, func(s step) bool { return s.at <= start })
	for i := range l.steps {
		l.steps[i].at = min(l.steps[i].at, end)
	}
	idle := 0
	for i := len(l.writers) - 1; i >= 0; i-- {
		w := &l.writers[i]
		w.at = min(w.at, end)
		if slices.ContainsFunc(l.steps, func(s step) bool { return s.last.writer() == w.last.writer() }) {
			continue
		}
		idle++
		if w.at <= start || idle > maxIdleWriters {
			l.writers = slices.Delete(l.writers, i, i+1)
		}
	}
}

// Merge adds what another copy knows. Time in transit only makes a step later, so the earlier of two times counts.
func (l *Log) Merge(o *Log) {
	l.steps = slices.DeleteFunc(l.steps, func(s step) bool { return o.hasSeen(s.last) && !o.Has(s.first) })
	for _, incoming := range o.steps {
		if i := l.findStep(incoming.first); i >= 0 {
			s := &l.steps[i]
			s.last, s.at = max(s.last, incoming.last), min(s.at, incoming.at)
			s.taken, s.returned = max(s.taken, incoming.taken), max(s.returned, incoming.returned)
		} else if !l.hasSeen(incoming.last) {
			l.steps = append(l.steps, incoming)
		}
	}
	for _, incoming := range o.writers {
		if w := l.findWriter(incoming.last.writer()); w < 0 {
			l.writers = append(l.writers, incoming)
		} else if incoming.last > l.writers[w].last {
			l.writers[w] = incoming
		}
	}
	slices.SortStableFunc(l.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	l.joinDownTo(maxSteps)
}

// joinDownTo replaces the two nearest steps by a new one at the later time, until n are left. Their
// takes get no refunds.
func (l *Log) joinDownTo(n int) {
	for len(l.steps) > n {
		best := 1
		for i := 2; i < len(l.steps); i++ {
			if l.steps[i].at-l.steps[i-1].at < l.steps[best].at-l.steps[best-1].at {
				best = i
			}
		}
		a, b := l.steps[best-1], l.steps[best]
		name := l.nextID(b.at)
		l.steps = slices.Replace(l.steps, best-1, best+1,
			step{first: name, last: name, at: b.at, taken: bucket.AddDebts(a.tokens(), b.tokens())})
	}
}
