package peer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// tick is the deadline granularity. A smaller one costs more wakeups while peers are silent.
const tick = 2 * time.Millisecond

// The alarm runs every checkInterval while requests wait (but see expireLinks). Running over stallThreshold late
// indicates a process stall, which is not held against peers: their responses may be unread. Stalls
// extend a deadline by at most maxStallExtension, because callers measure real time.
const (
	checkInterval     = 10 * time.Millisecond
	maxCheckInterval  = 100 * time.Millisecond // while only slow peers are awaited
	stallThreshold    = 2 * time.Millisecond
	maxStallExtension = 250 * time.Millisecond
)

// alarm expires overdue requests on all links with one goroutine and timer.
//
// Each link tracks only a lower bound on its next deadline. That costs one comparison per request
// and one scan per timeout period, whereas a timing wheel inserts and removes every request. The
// timer stops when idle, so it rarely fires at moderate load.
//
// Lock order: timerMu, mu. No link lock may be held when taking timerMu.
type alarm struct {
	time func() instant
	next atomic.Int64 // instant of the next check
	busy atomic.Int64 // links with pending requests

	timerMu sync.Mutex
	timer   clock.Timer // guarded by timerMu; nil before open and after close
	wake    instant     // guarded by timerMu; when the timer fires
	stalled instant     // guarded by timerMu; total stall time at the last check

	mu   sync.Mutex
	span atomic.Pointer[clockSpan] // written under mu; nil while it is being replaced

	starvation starvation
}

// A clockSpan maps real time to the stall-free clock until the next check.
type clockSpan struct {
	stalled instant // total stall time
	ceiling instant // the clock stops here until the alarm runs; never if idle
}

// moment is one reading of the clock.
type moment struct {
	now  instant // excluding stalls
	wall instant // real time
}

func (m moment) stalled() instant { return m.wall - m.now }

func (s *clockSpan) at(wall instant) moment {
	return moment{now: min(wall-s.stalled, s.ceiling), wall: wall}
}

// newAlarm returns an alarm. time returns the real time since the Transport was made.
func newAlarm(time func() instant) *alarm {
	a := &alarm{time: time, wake: never}
	a.next.Store(int64(never))
	a.span.Store(&clockSpan{ceiling: never})
	return a
}

// read reads the monotonic, stall-free clock. Between a stall and the next alarm, it returns the
// instant at which the clock will resume.
func (a *alarm) read() moment {
	if s := a.span.Load(); s != nil {
		// An unchanged span was valid during the read.
		m := s.at(a.time())
		if a.span.Load() == s {
			return m
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.span.Load().at(a.time())
}

// readForRequest starts the timer before reading, because stall detection needs it.
func (a *alarm) readForRequest() moment {
	if instant(a.next.Load()) == never {
		a.scheduleBy(a.clock() + checkInterval)
	}
	return a.read()
}

func (a *alarm) clock() instant { return a.read().now }

// expect records the next wakeup and any stall, and returns the current instant.
func (a *alarm) expect(wake instant) (now instant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.span.Load()
	a.span.Store(nil) // keeps readers from pairing the old span with a time after m
	m := s.at(a.time())
	a.starvation.observe(m.now, m.stalled()-s.stalled)
	ceiling := never
	if wake != never {
		ceiling = after(max(wake, m.now), stallThreshold)
	}
	a.span.Store(&clockSpan{stalled: m.stalled(), ceiling: ceiling})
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

// onLinkBusy must precede the request's scheduleBy.
func (a *alarm) onLinkBusy() { a.busy.Add(1) }

// onLinkIdle stops the timer once all links are idle.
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

// setTimer requires timerMu.
func (a *alarm) setTimer(wake instant) {
	if a.timer == nil || wake == never && a.wake == never {
		return
	}
	a.wake = wake
	delay, now := never, a.expect(wake)
	if wake != never {
		delay = wake - now
	}
	a.timer.Set(delay)
}

// open installs the timer. Until then, scheduleBy does nothing.
func (a *alarm) open(t clock.Timer) {
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	a.timer = t
}

// close releases the timer, ending stall detection.
func (a *alarm) close() {
	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	if a.timer != nil {
		a.setTimer(never)
		a.timer.Close()
		a.timer = nil
	}
}

// check expires overdue requests and rearms the timer.
func (a *alarm) check(links func() []*link) {
	a.timerMu.Lock()
	m := a.read()
	hasStalled := m.stalled() != a.stalled
	a.stalled = m.stalled()
	a.next.Store(int64(never)) // concurrent requests lower it again
	a.timerMu.Unlock()

	next, interval := expireLinks(m, links(), hasStalled)

	a.timerMu.Lock()
	defer a.timerMu.Unlock()
	next = min(next, instant(a.next.Load()))
	a.next.Store(int64(next))
	if next != never {
		next = min(next, m.now+interval)
	}
	a.setTimer(next)
}

// expireLinks returns the next deadline, rounded up to a tick, and the longest time until the next
// check. stalled reports a stall since the last one.
//
// A stall between two checks goes unnoticed. That is harmless if it is shorter than the usual
// response time, since timeouts allow for several of those.
func expireLinks(m moment, links []*link, stalled bool) (next, interval instant) {
	next, interval = never, maxCheckInterval
	for _, l := range links {
		if due := l.expire(m, stalled); due != never {
			next, interval = min(next, due), min(interval, instant(l.responseTime.Load()))
		}
	}
	interval = max(interval, checkInterval)
	if next >= never-tick {
		return never, checkInterval
	}
	return (next + tick - 1) / tick * tick, interval
}
