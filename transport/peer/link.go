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

// This file queues requests for one peer and detects when it falls silent. A request's Wait is its
// base timeout. A late request has timed out but can still get its response (inflight.go). The
// alarm is the timer that expires requests on all links.

// state is a link's view of its peer.
type state uint8

const (
	idle    state = iota // never used
	opening              // connecting; requests queue
	open
	lost // reconnecting after a failure; requests fail fast
	closed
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

// blockingLaneSilence replaces these times for traffic that waits on disks or heirs. It exceeds the
// maximum heartbeat interval of a second.
const blockingLaneSilence = 1250 * time.Millisecond

// A link is the stream and queue for one lane (traffic class) to one member.
//
// Lock order: flightMu, mu. Neither is held during Request.Done or a send.
type link struct {
	t     *Transport
	id    ring.Member
	addr  string
	lane  protocol.Lane
	route route

	onDisconnect func() // may be nil; see laneSet.OnDisconnect

	wake     chan struct{} // signals the writer
	retryNow chan struct{} // interrupts the reconnect backoff
	renew    chan struct{} // requests a new stream

	leaving      atomic.Bool  // the peer announced its departure
	isStuck      atomic.Bool  // no response since replaceIfStuck acted
	hasSent      atomic.Bool  // a batch may be in flight; written under flightMu
	responseTime atomic.Int64 // rises immediately, decays slowly
	expected     atomic.Int64 // predicted size of the next batch
	rtts         *atomicHistogram
	batches      *atomicHistogram // requests per batch
	contact      *contact         // shared by the peer's links

	flightMu   sync.Mutex
	inFlight   inFlightBatches // guarded by flightMu
	session    *session        // guarded by flightMu; nil without a stream
	lossProbes int             // guarded by flightMu; sent since the last response

	mu           sync.Mutex
	queue        queue        // guarded by mu
	state        state        // guarded by mu
	err          error        // guarded by mu; set while lost or closed
	receivedAt   instant      // guarded by mu; last message on this link, or 0
	waitingSince instant      // guarded by mu; first request after receivedAt, or 0
	silent       bool         // guarded by mu; requests fail fast, but see keepsLateRequests
	isBusy       bool         // guarded by mu; counted in alarm.busy
	nextProbe    instant      // guarded by mu; when a request may next probe a silent peer
	cancel       func()       // guarded by mu; ends run, nil while idle
	due          atomic.Int64 // written under mu; lower bound on deadlines
}

// A contact has the measurements that all links to a peer share. Its fields have the type instant.
type contact struct {
	connected  atomic.Int64 // first accepted connection, or 0
	receivedAt atomic.Int64 // last message, or 0
	rtt        atomic.Int64 // falls immediately, rises slowly
}

func newLink(t *Transport, id ring.Member, addr string, lane protocol.Lane, c *contact) *link {
	l := &link{
		t: t, id: id, addr: addr, lane: lane, contact: c, rtts: newRTTHistogram(), batches: newBatchHistogram(),
		wake: make(chan struct{}, 1), retryNow: make(chan struct{}, 1), renew: make(chan struct{}, 1),
	}
	l.inFlight.next = 1
	l.due.Store(int64(never))
	return l
}

// forward queues req or fails it immediately.
func (l *link) forward(req *protocol.Request) {
	if err := l.queueRequest(req); err != nil {
		l.t.count.failed.Add(1)
		req.Unsent = true
		req.Done(err)
	}
}

func (l *link) queueRequest(req *protocol.Request) error {
	size, err := maxEncodedSize(req)
	if err != nil {
		return err
	}
	if req.Wait <= 0 {
		return fmt.Errorf("%w: its Wait has expired", protocol.ErrPeerSilent)
	}
	m := l.t.alarm.readForRequest()
	e := newEntry(req, m, size)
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

// enqueue reports whether the queue was empty, and whether e has the earliest deadline.
func (l *link) enqueue(e entry, now instant) (first, sooner bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.admitRequest(e, now); err != nil {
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

// admitRequest decides whether e may queue, and starts an idle link. The caller holds mu.
func (l *link) admitRequest(e entry, now instant) error {
	switch {
	case l.state == closed || l.state == lost:
		return l.err
	case l.queue.n >= l.t.cfg.MaxQueue, e.request.Op.HasBody() && l.queue.n > 0 && l.queue.bytes+int(e.bytes) > l.t.cfg.MaxTold:
		l.t.count.full.Add(1)
		return protocol.ErrPeerBusy
	case l.silent && now < l.nextProbe && !l.keepsLateRequests(now):
		return protocol.ErrPeerSilent
	case l.silent:
		l.nextProbe = max(now+probeInterval, e.deadline+tick)
	case l.state == idle:
		return l.start()
	}
	return nil
}

// start requires mu.
func (l *link) start() error {
	ctx, cancel := context.WithCancel(context.Background())
	if !l.t.start(func() { l.run(ctx) }) {
		cancel()
		return protocol.ErrPeerShutdown
	}
	l.state, l.cancel = opening, cancel
	return nil
}

// expire fails overdue requests and returns the next deadline. A stall forces a scan, because it
// can move deadlines earlier.
func (l *link) expire(m moment, stalled bool) instant {
	again := l.scheduleLossProbe(m.now, stalled)
	if due := instant(l.due.Load()); due == never || due > m.now && !stalled {
		return min(due, again)
	}
	// Hold both locks, or a request moving from the queue to a batch is missed.
	l.flightMu.Lock()
	heard := l.lastContact()
	dead, late, nextSent := l.inFlight.expire(m, heard)
	if nextSent == never {
		l.replaceIfStuck(heard.at)
	}
	l.mu.Lock()
	heard.keepsLateRequests = l.keepsLateRequests(m.now)
	dead, nextQueued := l.queue.expire(m, heard, dead)
	next := min(nextSent, nextQueued)
	if heard.keepsLateRequests && l.queue.n > 0 {
		next = min(next, m.now+probeInterval) // the peer may fall silent
	}
	l.due.Store(int64(next))
	l.markSilent(m.now, dead)
	l.markSilent(m.now, late)
	l.mu.Unlock()
	for _, req := range late { // under flightMu, because a response may end them afterward
		req.Late()
	}
	l.flightMu.Unlock()
	l.reportIfIdle()
	l.t.count.expired.Add(uint64(len(dead)))
	finish(dead, protocol.ErrPeerSilent)
	return min(next, again)
}

// reportIfIdle notifies the alarm when no requests remain.
func (l *link) reportIfIdle() {
	l.flightMu.Lock()
	l.mu.Lock()
	becameIdle := l.isBusy && l.queue.n == 0 && l.inFlight.isEmpty()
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

// keepsLateRequests reports whether late requests stay queued, because the peer is alive and
// probably waiting for its heir or disk. The caller holds mu.
func (l *link) keepsLateRequests(now instant) bool {
	return l.lane.MayBlock() && now-max(l.waitingSince, instant(l.contact.receivedAt.Load())) < blockingLaneSilence
}

// markSilent marks the peer silent if all its links were quiet for an expired request's Wait, or
// this link for MaxWait minus Wait. The subtraction allows for a message just after the request.
// Lower bounds spare slow peers. The caller holds mu.
func (l *link) markSilent(now instant, dead []*protocol.Request) {
	if l.silent {
		return
	}
	least := max(minSilence, min(l.lastContact().lag, maxSilence))
	linkSilence := now - cmp.Or(l.waitingSince, l.receivedAt)
	peerSilence := min(linkSilence, now-l.lastContact().at)
	for _, req := range dead {
		if peerSilence >= max(least, req.Wait) || req.MaxWait > req.Wait && linkSilence >= max(maxSilence, req.MaxWait-req.Wait) {
			l.silent, l.nextProbe = true, now+probeInterval
			return
		}
	}
}

func (l *link) recordContact(now instant) {
	l.contact.receivedAt.Store(int64(now))
	l.mu.Lock()
	l.silent, l.receivedAt, l.waitingSince = false, now, 0
	l.mu.Unlock()
}

// recordRTT is called only by the stream's reader.
func (l *link) recordRTT(took instant) {
	pace, trip := instant(l.responseTime.Load()), instant(l.contact.rtt.Load())
	l.responseTime.Store(int64(max(took, pace-(pace-took)/8)))
	if !l.lane.MayBlock() { // a slow disk is not a long network path
		l.contact.rtt.Store(int64(min(took, trip+(took-trip)/8)))
	}
}

// lastContact covers all links to the peer. Its lag allows for stream setup and replication.
func (l *link) lastContact() lastContact {
	return lastContact{
		at: instant(l.contact.receivedAt.Load()), lag: slowPeerFactor * instant(max(l.responseTime.Load(), l.contact.rtt.Load())),
	}
}

func (l *link) onOpened() {
	l.mu.Lock()
	if l.state != closed {
		l.state = open
	}
	waiting := l.queue.n > 0
	l.mu.Unlock()
	l.recordContact(l.t.now())
	drain(l.retryNow)
	if waiting {
		signal(l.wake)
	}
}

// onBroken fails sent requests, because the peer may have executed them. Queued ones await the next stream.
func (l *link) onBroken(err error) {
	l.flightMu.Lock()
	dead := l.inFlight.clear()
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

// failAll enters state lost or closed, and fails current and later requests with err.
func (l *link) failAll(state state, err error) {
	l.flightMu.Lock()
	dead := l.inFlight.clear()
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

// retry skips the backoff for a peer known to be alive.
func (l *link) retry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextProbe = 0
	if l.state == lost {
		signal(l.retryNow)
	}
}

// shutdown closes l permanently, failing all requests with err.
func (l *link) shutdown(err error) {
	l.failAll(closed, err)
	l.mu.Lock()
	cancel := l.cancel
	l.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

func finish(requests []*protocol.Request, err error) {
	for _, req := range requests {
		req.Done(err)
	}
}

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
