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
	idle    state = iota // no ask was made yet
	opening              // a stream is being opened, and the last attempt did not fail: asks wait for it
	open                 // a stream is open
	lost                 // the last attempt to open a stream failed: asks end at once while attempts continue
	closed               // Close was called
)

// String returns the name of s in Stats.
func (s state) String() string {
	return [...]string{"idle", "opening", "open", "lost", "closed"}[s]
}

// A peer counts as silent when an ask was not answered in time and the peer sent nothing else for long enough. Long enough
// is max(the ask's Wait, silence, min(slowness * the peer's recent answer time, patience)). So a peer that is slow, or
// that waits for a processor, does not count as gone. While a peer is silent, this node sends it an occasional ask as a
// probe. The constant probing is the interval between probes.
const (
	silence  = 40 * time.Millisecond
	slowness = 3
	patience = 250 * time.Millisecond
	probing  = 100 * time.Millisecond
)

// aliveFor replaces these times in a lane that may block. It is longer than the interval of heartbeats, which is a second at most.
const aliveFor = 1250 * time.Millisecond

// If an answer is late compared with the peer's recent answers, this node sends the peer an empty frame: a nudge. It
// repeats the nudge until the peer answers, because a nudge may get lost too. The constant nudging is both how late the
// answer must be and the interval between the first quickNudges nudges. After those the peer is probably slow, so the interval
// doubles with each nudge. nudgesMost limits their number.
const (
	nudging     = 8 * time.Millisecond
	quickNudges = 4
	nudgesMost  = 9
)

// link is one stream to one member, with the queue for it. It carries the asks of one lane.
//
// Locks are taken in the order flightMu, mu. No lock is held during a call of Done or a send.
type link struct {
	t     *Transport
	id    ring.Member
	addr  string
	lane  protocol.Lane
	route route

	wake  chan struct{} // has a value when the queue may have asks that the writer has not seen
	back  chan struct{} // has a value when a lost peer is known to be alive
	renew chan struct{} // has a value when the stream is to be replaced

	leaving  atomic.Bool  // the peer has announced that it leaves
	isStuck  atomic.Bool  // replaceIfStuck has acted, and no answer has come since
	hasSent  atomic.Bool  // a batch may be unanswered; written under flightMu
	pace     atomic.Int64 // how long the peer recently took to answer; rises at once and falls slowly
	expected atomic.Int64 // number of asks that the next batch will probably have
	trips    *sizes       // round trips of batches
	batches  *sizes       // numbers of asks in batches
	contact  *contact     // shared with the other links to the peer

	flightMu sync.Mutex
	flight   flight   // guarded by flightMu
	session  *session // guarded by flightMu; the open stream, nil if there is none
	nudges   int      // guarded by flightMu; number of nudges since the peer's last answer

	mu           sync.Mutex
	queue        queue        // guarded by mu
	state        state        // guarded by mu
	err          error        // guarded by mu; the error for asks while lost or closed
	heardAt      instant      // guarded by mu; when the peer last sent something on this link, 0 if never
	waitingSince instant      // guarded by mu; when the first ask after heardAt was made, 0 if there is none
	silent       bool         // guarded by mu; asks end at once until the peer sends something, but see keepsLate
	isBusy       bool         // guarded by mu; counted in alarm.busy
	nextProbe    instant      // guarded by mu; when the next ask may test whether the peer is still silent
	cancel       func()       // guarded by mu; ends run, nil while idle
	due          atomic.Int64 // written under mu; no ask is due before this instant
}

// A contact is what all links to a peer have measured. Its fields are instants.
type contact struct {
	connected atomic.Int64 // when the peer first accepted a connection, 0 if never
	heard     atomic.Int64 // when the peer last sent something, 0 if never
	trip      atomic.Int64 // the round trip of the network: the time of recent answers, which falls at once and rises slowly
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

// ask queues the given ask, or ends it at once with an error.
func (l *link) ask(a *protocol.Ask) {
	if err := l.queueAsk(a); err != nil {
		l.t.count.failed.Add(1)
		a.Unsent = true
		a.Done(err)
	}
}

// queueAsk puts the ask a into the queue, or returns the error with which it ends at once.
func (l *link) queueAsk(a *protocol.Ask) error {
	size, err := measure(a)
	if err != nil {
		return err
	}
	if a.Wait <= 0 {
		return fmt.Errorf("%w: its Wait has expired", protocol.ErrPeerSilent)
	}
	m := l.t.alarm.read()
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

// enqueue adds e to the queue. It reports whether the queue was empty, and whether e is due before all other asks.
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

// admitAsk returns an error if e must not wait in the queue. At the first ask it starts l. The caller holds mu.
func (l *link) admitAsk(e entry, now instant) error {
	switch {
	case l.state == closed || l.state == lost:
		return l.err
	case l.queue.n >= l.t.cfg.MaxQueue, e.ask.Op.Tells() && l.queue.n > 0 && l.queue.bytes+int(e.bytes) > l.t.cfg.MaxTold:
		l.t.count.full.Add(1)
		return protocol.ErrPeerBusy
	case l.silent && now < l.nextProbe && !l.keepsLate(now):
		return protocol.ErrPeerSilent
	case l.silent:
		l.nextProbe = max(now+probing, e.deadline+tick)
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

// expire ends the asks that are due, unless the peer has sent something in time. It returns an instant before which no other
// ask is due, provided that the clock does not stop. The argument stalled is true if the clock has stopped since the last
// call, which makes asks due sooner.
func (l *link) expire(m moment, stalled bool) instant {
	again := l.nudge(m.now, stalled)
	if due := instant(l.due.Load()); due == never || due > m.now && !stalled {
		return min(due, again)
	}
	// With one lock at a time, an ask that moves from the queue to a batch in between would be missed.
	l.flightMu.Lock()
	heard := l.signOfLife()
	dead, late, nextSent := l.flight.expire(m, heard)
	if nextSent == never {
		l.replaceIfStuck(heard.at)
	}
	l.mu.Lock()
	heard.keepsLate = l.keepsLate(m.now)
	dead, nextQueued := l.queue.expire(m, heard, dead)
	next := min(nextSent, nextQueued)
	if heard.keepsLate && l.queue.n > 0 {
		next = min(next, m.now+probing) // the peer may fall silent
	}
	l.due.Store(int64(next))
	l.markSilent(m.now, dead)
	l.markSilent(m.now, late)
	l.mu.Unlock()
	for _, a := range late { // under flightMu, because an answer may end them afterwards
		a.Late()
	}
	l.flightMu.Unlock()
	l.reportIfIdle()
	l.t.count.expired.Add(uint64(len(dead)))
	finish(dead, protocol.ErrPeerSilent)
	return min(next, again)
}

// reportIfIdle tells the alarm if l has run out of queued and unanswered asks.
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

// keepsLate reports whether late asks stay queued, because the peer is alive and probably waits for its heir or disk. The caller
// holds mu.
func (l *link) keepsLate(now instant) bool {
	return l.lane.MayBlock() && now-max(l.waitingSince, instant(l.contact.heard.Load())) < aliveFor
}

// nudge has the writer nudge the peer if it takes longer to answer than it recently did, so that TCP detects lost packets. It
// returns the time of the next nudge. It goes on after the caller has stopped waiting, because the next ask would be
// delayed by the lost packet too. If this process has stalled, it skips the nudges that are due: the answer may be unread in the
// socket, and a busy machine must not get more work.
func (l *link) nudge(now instant, stalled bool) (next instant) {
	if !l.hasSent.Load() { // the alarm visits all links, and most are idle
		return never
	}
	late := nudging + instant(l.pace.Load())
	l.flightMu.Lock()
	s, sent := l.session, l.flight.oldest()
	if s == nil || sent == never || l.nudges == nudgesMost {
		l.hasSent.Store(sent != never)
		l.flightMu.Unlock()
		return never
	}
	next = sent + late + nudgeAfter(l.nudges)
	due := next <= now
	if due {
		l.nudges++
		next = now + nudgeAfter(l.nudges) - nudgeAfter(l.nudges-1)
	}
	l.flightMu.Unlock()
	if due && !stalled {
		signal(s.nudge)
	}
	return next
}

// nudgeAfter returns the time from the first nudge until the one that follows the given number of nudges.
func nudgeAfter(nudges int) instant {
	if nudges <= quickNudges {
		return nudging * instant(nudges)
	}
	return nudging * (quickNudges - 2 + 2<<(nudges-quickNudges))
}

// markSilent marks the peer as silent if one of the given expired asks shows that it is. The caller holds mu.
//
// There are two signs. The first is that the peer sent nothing on any link during the ask's Wait. The second is that it
// sent nothing on this link for the ask's Most minus its Wait, which shows that this stream is stuck even if another link
// works. That time is less than Most because the peer may have sent its last message shortly after the ask was made. Both
// times have lower bounds, so that a slow peer does not count as silent.
func (l *link) markSilent(now instant, dead []*protocol.Ask) {
	if l.silent {
		return
	}
	least := max(silence, min(l.signOfLife().lag, patience))
	mute := now - cmp.Or(l.waitingSince, l.heardAt)
	quiet := min(mute, now-l.signOfLife().at)
	for _, a := range dead {
		if quiet >= max(least, a.Wait) || a.Most > a.Wait && mute >= max(patience, a.Most-a.Wait) {
			l.silent, l.nextProbe = true, now+probing
			return
		}
	}
}

// recordHeard records that the peer sent something at now.
func (l *link) recordHeard(now instant) {
	l.contact.heard.Store(int64(now))
	l.mu.Lock()
	l.silent, l.heardAt, l.waitingSince = false, now, 0
	l.mu.Unlock()
}

// recordTrip records how long an answer of the peer took. Only the goroutine that reads the link's stream calls it.
func (l *link) recordTrip(took instant) {
	pace, trip := instant(l.pace.Load()), instant(l.contact.trip.Load())
	l.pace.Store(int64(max(took, pace-(pace-took)/8)))
	if !l.lane.MayBlock() { // a slow disk is not a long network path
		l.contact.trip.Store(int64(min(took, trip+(took-trip)/8)))
	}
}

// signOfLife returns when the peer last sent something on any link. Its lag allows for the round trips of
// opening a stream, and for a peer that waits for its heir.
func (l *link) signOfLife() signOfLife {
	return signOfLife{at: instant(l.contact.heard.Load()), lag: slowness * instant(max(l.pace.Load(), l.contact.trip.Load()))}
}

// onOpened records that a stream is open, and wakes its writer.
func (l *link) onOpened() {
	l.mu.Lock()
	if l.state != closed {
		l.state = open
	}
	waiting := l.queue.n > 0
	l.mu.Unlock()
	l.recordHeard(l.t.now())
	drain(l.back)
	if waiting {
		signal(l.wake)
	}
}

// onBroken ends the asks that were sent on a broken stream, because the peer may have decided on them. Queued asks wait for
// the next stream.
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

// lose sets the state, which is lost or closed, and ends all asks with err. Later asks end with err too.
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

// retry makes l try the peer again at once, because the peer is known to be alive.
func (l *link) retry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextProbe = 0
	if l.state == lost {
		signal(l.back)
	}
}

// shut closes l for good. Present and later asks end with err.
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
