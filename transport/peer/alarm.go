package peer

import (
	"sync"
	"sync/atomic"
	"time"
)

// tick is the granularity of deadlines: a request ends up to this much after its Wait or Most. A
// smaller one wakes the processor more often while peers are silent.
const tick = 2 * time.Millisecond

// While requests wait, the alarm runs every checkInterval. If it is more than stallThreshold late,
// this process counts as stalled. That time does not count as silence of peers, whose responses may
// be unread in the sockets. Stalls extend a deadline by at most maxStallExtension, because the
// caller measures real time.
const (
	checkInterval     = 10 * time.Millisecond
	stallThreshold    = 2 * time.Millisecond
	maxStallExtension = 250 * time.Millisecond
)

// alarm ends overdue requests on all links of a Transport, with one goroutine and one timer.
//
// Each link has an instant before which none of its requests is due. Nearly always, the requests
// are answered long before that instant, and only the instant changes. So a request costs the alarm
// one comparison, and a link costs it one pass over its requests per Wait. A timing wheel would
// insert and remove each request. The timer stops when the last request is answered, so at moderate
// load it rarely fires.
//
// Locks are taken in the order timerMu, mu. The caller of a method that takes timerMu holds no lock
// of a link.
type alarm struct {
	time func() instant
	next atomic.Int64 // when the links are due for a check, as an instant
	busy atomic.Int64 // number of links with queued or unanswered requests

	timerMu sync.Mutex
	timer   timer   // guarded by timerMu; nil before open and after close
	wake    instant // guarded by timerMu; when the timer fires
	stalled instant // guarded by timerMu; total time of stalls at the last check

	mu   sync.Mutex
	span atomic.Pointer[span] // written under mu; nil while it is being replaced
}

// A span maps real time to the clock without stalls. It is valid until the alarm's next check.
type span struct {
	stalled instant // total time of stalls, which the clock leaves out
	most    instant // where the clock stops until the alarm has run; never if no check is scheduled
}

// moment is one reading of the clock.
type moment struct {
	now  instant // since the Transport was made, without stalls
	wall instant // since the Transport was made, in real time
}

// stalled returns the total time of stalls.
func (m moment) stalled() instant { return m.wall - m.now }

func (s *span) at(wall instant) moment { return moment{now: min(wall-s.stalled, s.most), wall: wall} }

// newAlarm returns an alarm. time returns the real time since the Transport was made.
func newAlarm(time func() instant) *alarm {
	a := &alarm{time: time, wake: never}
	a.next.Store(int64(never))
	a.span.Store(&span{most: never})
	return a
}

// read reads the clock. The clock stops while the process is stalled, and it never steps back. A
// goroutine that runs after a stall, but before the alarm, reads the instant at which the clock
// will continue.
func (a *alarm) read() moment {
	if s := a.span.Load(); s != nil {
		// If the span is still the same, it also applied when the time was read.
		m := s.at(a.time())
		if a.span.Load() == s {
			return m
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.span.Load().at(a.time())
}

// readForRequest reads the clock for a new request. It first sets a stopped timer, because stalls
// are detected only while the timer is set.
func (a *alarm) readForRequest() moment {
	if instant(a.next.Load()) == never {
		a.scheduleBy(a.clock() + checkInterval)
	}
	return a.read()
}

// clock returns the time since the Transport was made, without stalls.
func (a *alarm) clock() instant { return a.read().now }

// expect records when the alarm will run next, and returns the current instant. If the clock has
// stopped, the time since it stopped is recorded as a stall.
func (a *alarm) expect(wake instant) (now instant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.span.Load()
	a.span.Store(nil) // while span is nil, no reader can combine the old span with a later time than that of m
	m := s.at(a.time())
	most := never
	if wake != never {
		most = after(max(wake, m.now), stallThreshold)
	}
	a.span.Store(&span{stalled: m.stalled(), most: most})
	return m.now
}

// scheduleBy makes the alarm check the links at due or earlier.
func (a *alarm) scheduleBy(due instant) {
	if int64(due) >= a.next.Load() {
		return
	}
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	if a.timer == nil {
		return
	}
	a.next.Store(min(int64(due), a.next.Load()))
	if wake := min(due, a.clock()+checkInterval); wake < a.wake {
		a.setTimer(wake)
	}
}

// onLinkBusy records that an idle link has queued a request. It must precede the request's scheduleBy.
func (a *alarm) onLinkBusy() { a.busy.Add(1) }

// onLinkIdle records that a link has no requests left, and stops the timer after the last such link.
func (a *alarm) onLinkIdle() {
	if a.busy.Add(-1) > 0 {
		return
	}
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	// A link that becomes busy meanwhile is either counted below, or its scheduleBy finds that next
	// is never.
	next := a.next.Swap(int64(never))
	if a.busy.Load() > 0 {
		a.next.Store(next)
		return
	}
	a.setTimer(never)
	a.stalled = a.read().stalled()
}

// setTimer sets the time of the next check. The caller holds timerMu.
func (a *alarm) setTimer(wake instant) {
	if a.timer == nil || wake == never && a.wake == never {
		return
	}
	a.wake = wake
	delay, now := never, a.expect(wake)
	if wake != never {
		delay = wake - now
	}
	a.timer.set(delay)
}

// open gives a its timer. Until then, scheduleBy does nothing.
func (a *alarm) open(t timer) {
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	a.timer = t
}

// close releases the timer, if there is one. The clock then runs without stops.
func (a *alarm) close() {
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	if a.timer != nil {
		a.setTimer(never)
		a.timer.close()
		a.timer = nil
	}
}

// check ends the overdue requests of links, and sets the timer for the next check. It is called
// when the timer has fired.
func (a *alarm) check(links func() []*link) {
	a.timerMu.Lock()
	m := a.read()
	hasStalled := m.stalled() != a.stalled
	a.stalled = m.stalled()
	a.next.Store(int64(never)) // a request that arrives while the links are checked lowers it again
	a.timerMu.Unlock()

	next := expireLinks(m, links(), hasStalled)

	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	next = min(next, instant(a.next.Load()))
	a.next.Store(int64(next))
	if next != never {
		next = min(next, m.now+checkInterval)
	}
	a.setTimer(next)
}

// expireLinks ends the overdue requests of links and returns when to check again, rounded up to a
// whole tick. The argument stalled is true if the clock has stopped since the last check.
func expireLinks(m moment, links []*link, stalled bool) instant {
	next := never
	for _, l := range links {
		next = min(next, l.expire(m, stalled))
	}
	if next >= never-tick {
		return never
	}
	return (next + tick - 1) / tick * tick
}
