package peer

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// state is a link's view of its peer.
type state uint8

const (
	idle    state = iota // no request was made yet
	opening              // a stream is being opened, and the last attempt did not fail: requests wait for it
	open                 // a stream is open
	lost                 // the last attempt to open a stream failed: requests end immediately while attempts continue
	closed               // Close was called
)

// String returns the name of s in Stats.
func (s state) String() string {
	return [...]string{"idle", "opening", "open", "lost", "closed"}[s]
}

// A peer counts as silent when a request times out and the peer has sent nothing for
// max(the request's Wait, minSilence, min(slowPeerFactor * its recent response time, maxSilence)).
// So a peer that is slow or waiting for CPU does not count as gone. A silent peer gets one request
// per probeInterval.
const (
	minSilence     = 40 * time.Millisecond
	slowPeerFactor = 3
	maxSilence     = 250 * time.Millisecond
	probeInterval  = 100 * time.Millisecond
)

// blockingLaneSilence replaces these times in a lane that may block. It exceeds the heartbeat
// interval, which is at most a second.
const blockingLaneSilence = 1250 * time.Millisecond

// link is the stream and the queue of one lane to one member.
//
// Locks are taken in the order flightMu, mu. No lock is held during Ask.Done or a send.
type link struct {
	t     *Transport
	id    ring.Member
	addr  string
	lane  protocol.Lane
	route route

	wake  chan struct{} // has a value when the queue may have requests that the writer has not seen
	back  chan struct{} // has a value when a lost peer is known to be alive
	renew chan struct{} // has a value when the stream is to be replaced

	leaving  atomic.Bool  // the peer has announced that it leaves
	isStuck  atomic.Bool  // replaceIfStuck has acted, and no response has come since
	hasSent  atomic.Bool  // a batch may be unanswered; written under flightMu
	pace     atomic.Int64 // how long the peer recently took to respond; rises immediately and falls slowly
	expected atomic.Int64 // number of requests that the next batch will probably have
	trips    *sizes       // round trips of batches
	batches  *sizes       // numbers of requests in batches
	contact  *contact     // shared with the other links to the peer

	flightMu sync.Mutex
	flight   flight   // guarded by flightMu
	session  *session // guarded by flightMu; the open stream, nil if there is none
	nudges   int      // guarded by flightMu; number of nudges since the peer's last response

	mu           sync.Mutex
	queue        queue        // guarded by mu
	state        state        // guarded by mu
	err          error        // guarded by mu; the error for requests while lost or closed
	heardAt      instant      // guarded by mu; when the peer last sent something on this link, 0 if never
	waitingSince instant      // guarded by mu; when the first request after heardAt was made, 0 if there is none
	silent       bool         // guarded by mu; requests end immediately until the peer sends something, but see keepsLateAsks
	isBusy       bool         // guarded by mu; counted in alarm.busy
	nextProbe    instant      // guarded by mu; when the next request may test whether the peer is still silent
	cancel       func()       // guarded by mu; ends run, nil while idle
	due          atomic.Int64 // written under mu; no request is due before this instant
}

// A contact is what all links to a peer have measured. Its fields are instants.
type contact struct {
	connected atomic.Int64 // when the peer first accepted a connection, 0 if never
	heard     atomic.Int64 // when the peer last sent something, 0 if never
	trip      atomic.Int64 // the round trip of the network: the time of recent responses, which falls immediately and rises slowly
}

func newLink(t *Transport, id ring.Member, addr string, lane protocol.Lane, c *contact) *link {
	l := &link{
		t: t, id: id, addr: addr, lane: lane, contact: c, trips: newTrips(), batches: newBatches(),
		wake: make(chan struct{}, 1), back: make(chan struct{}, 1), renew: make(chan struct{}, 1),
	}
	l.flight.next = 1
	l.due.Store(int64(never))
	return l
}

// ask queues a, or ends it immediately with an error.
func (l *link) ask(a *protocol.Ask) {
	if err := l.queueAsk(a); err != nil {
		l.t.count.failed.Add(1)
		a.Unsent = true
		a.Done(err)
	}
}

// queueAsk puts a into the queue, or returns the error with which it ends immediately.
func (l *link) queueAsk(a *protocol.Ask) error {
	size, err := measure(a)
	if err != nil {
		return err
	}
	if a.Wait <= 0 {
		return fmt.Errorf("%w: its Wait has expired", protocol.ErrPeerSilent)
	}
	m := l.t.alarm.readForRequest()
	e := newEntry(a, m, size)
	first, sooner, err := l.enqueue(e, m.now)
	if err != nil {
		return err
	}
	if first {
		signal(l.wake)
	}
	if sooner {
		l.t.alarm.scheduleBy(e.deadline)
	}
	return nil
}

// enqueue adds e to the queue. It reports whether the queue was empty, and whether e is due before
// all other requests.
func (l *link) enqueue(e entry, now instant) (first, sooner bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.admitAsk(e, now); err != nil {
		return false, false, err
	}
	l.queue.push(e)
	if !l.isBusy {
		l.isBusy = true
		l.t.alarm.onLinkBusy()
	}
	if l.waitingSince == 0 {
		l.waitingSince = max(now, 1)
	}
	if int64(e.deadline) < l.due.Load() {
		l.due.Store(int64(e.deadline))
		sooner = true
	}
	return l.queue.n == 1, sooner, nil
}

// admitAsk returns an error if e must not wait in the queue. At the first request it starts l. The
// caller holds mu.
func (l *link) admitAsk(e entry, now instant) error {
	switch {
	case l.state == closed || l.state == lost:
		return l.err
	case l.queue.n >= l.t.cfg.MaxQueue, e.ask.Op.Tells() && l.queue.n > 0 && l.queue.bytes+int(e.bytes) > l.t.cfg.MaxTold:
		l.t.count.full.Add(1)
		return protocol.ErrPeerBusy
	case l.silent && now < l.nextProbe && !l.keepsLateAsks(now):
		return protocol.ErrPeerSilent
	case l.silent:
		l.nextProbe = max(now+probeInterval, e.deadline+tick)
	case l.state == idle:
		return l.start()
	}
	return nil
}

// start starts run. The caller holds mu.
func (l *link) start() error {
	ctx, cancel := context.WithCancel(context.Background())
	if !l.t.start(func() { l.run(ctx) }) {
		cancel()
		return protocol.ErrPeerShutdown
	}
	l.state, l.cancel = opening, cancel
	return nil
}

// expire ends overdue requests, unless the peer has sent something in time. It returns the earliest
// time at which another can be due if the clock keeps running. stalled reports that the clock has
// stopped since the last call, which makes requests due sooner.
func (l *link) expire(m moment, stalled bool) instant {
	again := l.nudge(m.now, stalled)
	if due := instant(l.due.Load()); due == never || due > m.now && !stalled {
		return min(due, again)
	}
	// With one lock at a time, a request that moves from the queue to a batch in between would be
	// missed.
	l.flightMu.Lock()
	heard := l.lastContact()
	dead, late, nextSent := l.flight.expire(m, heard)
	if nextSent == never {
		l.replaceIfStuck(heard.at)
	}
	l.mu.Lock()
	heard.keepsLateAsks = l.keepsLateAsks(m.now)
	dead, nextQueued := l.queue.expire(m, heard, dead)
	next := min(nextSent, nextQueued)
	if heard.keepsLateAsks && l.queue.n > 0 {
		next = min(next, m.now+probeInterval) // the peer may fall silent
	}
	l.due.Store(int64(next))
	l.markSilent(m.now, dead)
	l.markSilent(m.now, late)
	l.mu.Unlock()
	for _, a := range late { // under flightMu, because a response may end them afterward
		a.Late()
	}
	l.flightMu.Unlock()
	l.reportIfIdle()
	l.t.count.expired.Add(uint64(len(dead)))
	finish(dead, protocol.ErrPeerSilent)
	return min(next, again)
}

// reportIfIdle tells the alarm if l has run out of queued and unanswered requests.
func (l *link) reportIfIdle() {
	l.flightMu.Lock()
	l.mu.Lock()
	becameIdle := l.isBusy && l.queue.n == 0 && l.flight.oldest() == never
	if becameIdle {
		l.isBusy = false
		l.due.Store(int64(never))
	}
	l.mu.Unlock()
	l.flightMu.Unlock()
	if becameIdle {
		l.t.alarm.onLinkIdle()
	}
}

// keepsLateAsks reports whether late requests stay queued, because the peer is alive and probably
// waiting for its heir or disk. The caller holds mu.
func (l *link) keepsLateAsks(now instant) bool {
	return l.lane.MayBlock() && now-max(l.waitingSince, instant(l.contact.heard.Load())) < blockingLaneSilence
}

// markSilent marks the peer as silent if one of the expired requests shows that it is. The caller
// holds mu.
//
// Either the peer sent nothing on any link during the request's Wait, or nothing on this link for
// its Most minus its Wait, so that this stream is stuck even if another works. That is less than
// Most because the peer's last message may have come just after the request. Both times have lower
// bounds, which spare slow peers.
func (l *link) markSilent(now instant, dead []*protocol.Ask) {
	if l.silent {
		return
	}
	least := max(minSilence, min(l.lastContact().lag, maxSilence))
	mute := now - cmp.Or(l.waitingSince, l.heardAt)
	quiet := min(mute, now-l.lastContact().at)
	for _, a := range dead {
		if quiet >= max(least, a.Wait) || a.Most > a.Wait && mute >= max(maxSilence, a.Most-a.Wait) {
			l.silent, l.nextProbe = true, now+probeInterval
			return
		}
	}
}

// recordContact records that the peer sent something at now.
func (l *link) recordContact(now instant) {
	l.contact.heard.Store(int64(now))
	l.mu.Lock()
	l.silent, l.heardAt, l.waitingSince = false, now, 0
	l.mu.Unlock()
}

// recordTrip records how long a response of the peer took. Only the goroutine that reads the link's
// stream calls it.
func (l *link) recordTrip(took instant) {
	pace, trip := instant(l.pace.Load()), instant(l.contact.trip.Load())
	l.pace.Store(int64(max(took, pace-(pace-took)/8)))
	if !l.lane.MayBlock() { // a slow disk is not a long network path
		l.contact.trip.Store(int64(min(took, trip+(took-trip)/8)))
	}
}

// lastContact returns when the peer last sent something on any link. Its lag allows for the round
// trips of opening a stream, and for a peer that waits for its heir.
func (l *link) lastContact() lastContact {
	return lastContact{at: instant(l.contact.heard.Load()), lag: slowPeerFactor * instant(max(l.pace.Load(), l.contact.trip.Load()))}
}

// onOpened records that a stream is open, and wakes its writer.
func (l *link) onOpened() {
	l.mu.Lock()
	if l.state != closed {
		l.state = open
	}
	waiting := l.queue.n > 0
	l.mu.Unlock()
	l.recordContact(l.t.now())
	drain(l.back)
	if waiting {
		signal(l.wake)
	}
}

// onBroken ends the requests that were sent on a broken stream, because the peer may have executed
// them. Queued ones wait for the next stream.
func (l *link) onBroken(err error) {
	l.flightMu.Lock()
	dead := l.flight.clear()
	l.flightMu.Unlock()
	l.mu.Lock()
	if l.state == open {
		l.state = opening
	}
	l.mu.Unlock()
	l.reportIfIdle()
	l.t.count.failed.Add(uint64(len(dead)))
	finish(dead, err)
}

// lose sets the state, which is lost or closed, and ends all requests with err. Later requests end
// with err too.
func (l *link) lose(state state, err error) {
	l.flightMu.Lock()
	dead := l.flight.clear()
	l.mu.Lock()
	dead = l.queue.clear(dead)
	if l.state != closed {
		l.state, l.err = state, err
	}
	l.silent, l.waitingSince = false, 0
	l.mu.Unlock()
	l.flightMu.Unlock()
	l.reportIfIdle()
	l.t.count.failed.Add(uint64(len(dead)))
	finish(dead, err)
}

// retry makes l try the peer again immediately, because the peer is known to be alive.
func (l *link) retry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextProbe = 0
	if l.state == lost {
		signal(l.back)
	}
}

// shut closes l for good. Current and later requests end with err.
func (l *link) shut(err error) {
	l.lose(closed, err)
	l.mu.Lock()
	cancel := l.cancel
	l.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

func finish(asks []*protocol.Ask, err error) {
	for _, a := range asks {
		a.Done(err)
	}
}

// signal puts a value into c, which has room for one, unless there is one already.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func drain(c chan struct{}) {
	select {
	case <-c:
	default:
	}
}
