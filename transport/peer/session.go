package peer

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/peer/stream"
)

// session is one open stream to a peer. Its writer sends queued requests in batches, and its reader
// matches responses to them.
type session struct {
	l      *link
	conn   *stream.Conn
	socket net.Conn          // carries conn
	via    protocol.Endpoint // the relay; zero on the direct link
	leave  func() bool       // unregisters the callback that closes conn when the link closes
	done   chan struct{}     // closed when the reader has ended
	slots  chan struct{}     // has a value for each unanswered batch, and one more if the peer is near
	near   bool              // belongs to the reader

	wasStuck atomic.Bool // the reason for the successor
	retiring atomic.Bool // the next batch goes to the successor

	nudge     chan struct{} // has a value when the writer is to send a nudge
	keepalive *time.Timer   // requests a nudge every nudgeKeepalive; belongs to the writer
	hasNudged bool          // belongs to the writer
	hasEchoed atomic.Bool   // the peer has echoed a nudge
}

func newSession(l *link, via protocol.Endpoint) *session {
	return &session{
		l: l, via: via,
		done: make(chan struct{}), slots: make(chan struct{}, maxInFlight), nudge: make(chan struct{}, 1),
	}
}

// talk sends requests and reads responses until the stream ends, and returns the reason.
func (s *session) talk() error {
	s.l.setSession(s)
	defer s.l.setSession(nil)
	written := make(chan struct{})
	go func() {
		defer close(written)
		s.write()
	}()
	err := s.read()
	close(s.done)
	s.conn.Abort(err)
	<-written
	return err
}

// setSession sets the stream on which l nudges the peer, nil for none.
func (l *link) setSession(s *session) {
	l.flightMu.Lock()
	defer l.flightMu.Unlock()
	l.session, l.nudges = s, 0
}

// write sends queued requests until the stream ends. A send may block while the peer does not read.
func (s *session) write() {
	l := s.l
	s.keepalive = time.AfterFunc(nudgeKeepalive, func() { signal(s.nudge) })
	defer s.keepalive.Stop()
	var buf []byte
	for s.ready() {
		if s.retiring.Load() {
			s.retire()
			return
		}
		l.gatherAsks(runtime.Gosched)
		var n int
		if buf, n = l.fillBatch(buf); n == 0 {
			<-s.slots
			continue
		}
		l.t.count.batches.Add(1) // before the send, so that no response arrives for a request that is not counted
		l.t.count.asks.Add(uint64(n))
		l.batches.add(int64(n))
		if s.conn.Send(buf) != nil {
			return // the reader receives the reason
		}
		buf = reuse(buf)
	}
}

// typicalMessageSize is a size in bytes that most messages stay below.
const typicalMessageSize = 64 << 10

// reuse empties message for the next one. It drops a large buffer only after a typical message, so
// a run of large messages allocates once, and a single one does not pin its memory.
func reuse(message []byte) []byte {
	if cap(message) > typicalMessageSize && len(message) <= typicalMessageSize {
		return nil
	}
	return message[:0]
}

// maxYields is how often the writer yields before it sends a batch. A yield takes less than a
// microsecond if nothing else is runnable.
const maxYields = 4

// gatherAsks yields to goroutines that are about to send a request; otherwise each batch would have
// one. It expects the callers of the last batch to come back, which takes a moment after they are
// woken.
//
// During a burst, a yield can take hundreds of milliseconds. So heartbeats and replicas skip it:
// their responses renew the node's quorum, and their senders batch them.
func (l *link) gatherAsks(yield func()) {
	if l.lane == protocol.LaneHeartbeats || l.lane == protocol.LaneMoves {
		return
	}
	expected := int(l.expected.Load())
	for i, n := 0, 0; i < maxYields && n < max(expected, 1) || i == 0; i++ {
		yield()
		l.mu.Lock()
		n = l.queue.n
		l.mu.Unlock()
	}
}

// expectNextBatch records that n requests are about to complete. It adds the queued ones, or as
// many would miss every later batch.
func (l *link) expectNextBatch(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expected.Store(int64(n + l.queue.n))
}

// ready waits until a batch may be sent and a request is queued, and sends nudges meanwhile. It returns
// false if the stream has ended.
func (s *session) ready() bool {
	slots, wake := s.slots, (chan struct{})(nil)
	for {
		select {
		case <-s.done:
			return false
		case <-s.nudge:
			s.sendNudge()
		case slots <- struct{}{}:
			slots, wake = nil, s.l.wake
		case <-wake:
			return true
		}
	}
}

// fillBatch moves queued requests into a batch, appends its frame to buf and returns the number of
// requests.
func (l *link) fillBatch(buf []byte) ([]byte, int) {
	m := l.t.alarm.read()
	l.flightMu.Lock()
	b := l.flight.free()
	l.mu.Lock()
	b.entries = l.queue.pop(b.entries, l.t.cfg.MaxBatch, batchBytes)
	more := l.queue.n > 0
	heard := l.lastContact()
	heard.keepsLateAsks = l.keepsLateAsks(m.now)
	l.mu.Unlock()
	dead := b.drop(m, heard)
	if len(b.entries) > 0 {
		buf = b.encode(buf, m, l.lane)
		l.flight.markSent(b, m)
		l.hasSent.Store(true)
	}
	n := len(b.entries)
	l.flightMu.Unlock()
	if more {
		signal(l.wake)
	}
	l.t.count.expired.Add(uint64(len(dead)))
	finish(dead, protocol.ErrPeerSilent)
	return buf, n
}

// read handles responses until the stream ends, and returns the reason.
func (s *session) read() error {
	var f frame
	var asks []*protocol.Ask
	for {
		b, err := s.conn.Receive()
		if err != nil {
			return err
		}
		if len(b) == 0 {
			s.hasEchoed.Store(true)
			continue
		}
		if err = f.split(b); err == nil {
			asks, err = s.onResponses(&f, asks[:0])
		}
		if err != nil {
			return fmt.Errorf("%w: its response: %w", errProtocol, err)
		}
	}
}

// errProtocol means that a peer violates the protocol.
var errProtocol = errors.New("peer protocol violation")

// onResponses ends the requests that f responds to. It returns the slice asks for reuse.
func (s *session) onResponses(f *frame, asks []*protocol.Ask) ([]*protocol.Ask, error) {
	if f.hasHello || len(f.asks) > 0 {
		return asks, errors.New("the frame has a hello or asks")
	}
	if len(f.answers) == 0 {
		return asks, nil
	}
	l, m := s.l, s.l.t.alarm.read()
	var sent moment
	l.flightMu.Lock()
	asks, of, err := l.flight.claim(f.seq, len(f.answers), asks)
	free := err == nil && of.pending == 0
	if err == nil {
		sent = of.sent
	}
	if free {
		l.expectNextBatch(len(of.entries))
	}
	l.nudges = 0
	l.flightMu.Unlock()
	if err != nil {
		finish(withoutNil(asks), protocol.ErrPeerLost)
		return asks, err
	}
	l.isStuck.Store(false)
	l.recordContact(m.now)
	l.recordTrip(m.now - sent.now)
	if free {
		l.trips.add(int64(max(m.now-sent.now, 0)))
	}
	switch {
	case free && m.wall-sent.wall < near && !s.near: // in real time, because a stall does not make a peer near
		s.near = true // this slot stays taken, so only one batch can be in flight
	case free:
		<-s.slots
	}
	l.reportIfIdle()
	return asks, l.finishAsks(f.answers, asks)
}

// finishAsks ends requests with their responses. A request that is nil was done already.
func (l *link) finishAsks(answers [][]byte, asks []*protocol.Ask) (bad error) {
	late := 0
	for i, a := range asks {
		if a == nil {
			late++
			continue
		}
		asks[i] = nil
		err := decodeAnswer(answers[i], a, l.id)
		if err != nil {
			bad = err
			err = fmt.Errorf("%w: %w: %w", protocol.ErrPeerLost, errProtocol, err)
		}
		a.Done(err)
	}
	l.t.count.late.Add(uint64(late))
	return bad
}

func withoutNil(asks []*protocol.Ask) []*protocol.Ask {
	n := 0
	for _, a := range asks {
		if a != nil {
			asks[n] = a
			n++
		}
	}
	return asks[:n]
}
