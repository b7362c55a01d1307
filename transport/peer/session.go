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

// session is one open stream to a peer. Its writer moves asks from the link's queue into batches and sends them. Its reader
// assigns the answers to the asks.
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
		done: make(chan struct{}), slots: make(chan struct{}, inFlight), nudge: make(chan struct{}, 1),
	}
}

// talk sends asks and reads answers until the stream ends, and returns the reason.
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

// write sends queued asks until the stream ends. A send may block while the peer does not read.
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
		l.t.count.batches.Add(1) // before the send, so that no answer arrives for an ask that is not counted
		l.t.count.asks.Add(uint64(n))
		l.batches.add(int64(n))
		if s.conn.Send(buf) != nil {
			return // the reader receives the reason
		}
		buf = reuse(buf)
	}
}

// nudgeKeepalive is the longest time between two nudges. Their echoes keep gRPC from pinging an idle
// stream: with its default settings, the server of a Mount closes connections that ping this often.
const nudgeKeepalive = keepTime - 2*time.Second

// sendNudge sends an empty frame, which the peer echoes. If the last packet of either end was lost,
// TCP detects that by these later packets, and retransmits after a round trip instead of 200 ms.
// Only the serving end echoes, so an echo causes no further frame.
//
// Nodes of the previous release ignore empty frames. So a peer that has echoed none of the earlier
// nudges also gets a call that every gRPC server responds to, which costs more.
func (s *session) sendNudge() {
	if s.hasNudged && !s.hasEchoed.Load() {
		s.conn.Nudge()
	}
	s.hasNudged = true
	s.keepalive.Reset(nudgeKeepalive)
	_ = s.conn.Send(nil) // the reader receives the reason
}

// usual is the size that most messages do not exceed, in bytes.
const usual = 64 << 10

// reuse returns the memory of message for the next one. It drops a large buffer after a message of usual size. So a sender
// of many large messages does not allocate for each, and after a single large one the memory is released.
func reuse(message []byte) []byte {
	if cap(message) > usual && len(message) <= usual {
		return nil
	}
	return message[:0]
}

// turns is how often other goroutines may run before a batch is sent. Each turn takes less than a microsecond if none is
// ready.
const turns = 4

// gatherAsks lets goroutines that are about to ask run first. Without it each batch would have one ask. It expects the callers
// of the last answered batch to ask again. The other processors need a moment to wake them all.
//
// Each turn goes to the back of the run queue, which takes hundreds of milliseconds during a burst. Heartbeats and replicas do not
// wait like that: their answers renew the node's quorum, and their senders batch them.
func (l *link) gatherAsks(yield func()) {
	if l.lane == protocol.LaneHeartbeats || l.lane == protocol.LaneMoves {
		return
	}
	expected := int(l.expected.Load())
	for i, n := 0, 0; i < turns && n < max(expected, 1) || i == 0; i++ {
		yield()
		l.mu.Lock()
		n = l.queue.n
		l.mu.Unlock()
	}
}

// expectAgain records that n asks are about to get their answers. If the queued asks were not expected besides these, as
// many asks would miss each later batch.
func (l *link) expectAgain(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expected.Store(int64(n + l.queue.n))
}

// ready waits until a batch may be sent and an ask is queued, and sends nudges meanwhile. It returns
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

// fillBatch moves queued asks into a batch, appends its frame to buf and returns the number of asks.
func (l *link) fillBatch(buf []byte) ([]byte, int) {
	m := l.t.alarm.read()
	l.flightMu.Lock()
	b := l.flight.free()
	l.mu.Lock()
	b.entries = l.queue.pop(b.entries, l.t.cfg.MaxBatch, batchBytes)
	more := l.queue.n > 0
	heard := l.signOfLife()
	heard.keepsLate = l.keepsLate(m.now)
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

// read handles answers until the stream ends, and returns the reason.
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
			asks, err = s.onAnswers(&f, asks[:0])
		}
		if err != nil {
			return fmt.Errorf("%w: its response: %w", errProtocol, err)
		}
	}
}

// errProtocol means that a peer violates the protocol.
var errProtocol = errors.New("peer protocol violation")

// onAnswers ends the asks that f answers. It returns the slice asks for reuse.
func (s *session) onAnswers(f *frame, asks []*protocol.Ask) ([]*protocol.Ask, error) {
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
	free := err == nil && of.owed == 0
	if err == nil {
		sent = of.sent
	}
	if free {
		l.expectAgain(len(of.entries))
	}
	l.nudges = 0
	l.flightMu.Unlock()
	if err != nil {
		finish(withoutNil(asks), protocol.ErrPeerLost)
		return asks, err
	}
	l.isStuck.Store(false)
	l.recordHeard(m.now)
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
	return asks, l.endAnswered(f.answers, asks)
}

// endAnswered ends asks with their answers. An ask that is nil was done already.
func (l *link) endAnswered(answers [][]byte, asks []*protocol.Ask) (bad error) {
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
