package peer

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/peer/internal/stream"
)

// session is one open stream to a peer. Its writer sends queued requests in batches,
// and its reader matches responses to them.
type session struct {
	l            *link
	conn         *stream.Conn
	socket       net.Conn          // carries conn
	via          protocol.Endpoint // the relay; zero on the direct link
	unregister   func() bool       // removes the callback that closes conn with the link
	done         chan struct{}     // closed when the reader has ended
	slots        chan struct{}     // semaphore for in-flight batches
	isLowLatency bool              // owned by the reader

	wasStuck atomic.Bool // why it is being replaced
	retiring atomic.Bool // the next batch goes to the successor

	lossProbe chan struct{} // signals the writer
	keepalive *time.Timer   // owned by the writer
}

func newSession(l *link, via protocol.Endpoint) *session {
	return &session{
		l: l, via: via,
		done: make(chan struct{}), slots: make(chan struct{}, maxInFlight), lossProbe: make(chan struct{}, 1),
	}
}

// run sends requests and reads responses until the stream fails.
func (s *session) run() error {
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

func (l *link) setSession(s *session) {
	l.flightMu.Lock()
	defer l.flightMu.Unlock()
	l.session, l.lossProbes = s, 0
}

// write sends queued requests until the stream ends. A send may block while the peer does not read.
func (s *session) write() {
	l, starvation := s.l, &s.l.t.alarm.starvation
	s.keepalive = time.AfterFunc(lossProbeKeepalive, func() { signal(s.lossProbe) })
	defer s.keepalive.Stop()
	var buf []byte
	for s.ready() {
		if s.retiring.Load() {
			s.retire()
			return
		}
		if !starvation.isStarved() {
			l.gatherRequests(runtime.Gosched)
		}
		var n int
		if buf, n = l.fillBatch(buf); n == 0 {
			<-s.slots
			continue
		}
		l.t.count.batches.Add(1) // before a response can arrive
		l.t.count.requests.Add(uint64(n))
		l.batches.add(int64(n))
		buf = starvation.pad(buf)
		if s.conn.Send(buf) != nil {
			return // the reader receives the reason
		}
		buf = reuse(buf)
	}
}

const typicalMessageSize = 64 << 10

// reuse resets a buffer. It frees a large one only after a typical message, so consecutive large
// messages allocate once and a single one pins no memory.
func reuse(message []byte) []byte {
	if cap(message) > typicalMessageSize && len(message) <= typicalMessageSize {
		return nil
	}
	return message[:0]
}

// maxYields is per batch. An idle yield takes under a microsecond.
const maxYields = 4

// gatherRequests yields so that the last batch's callers can queue again; otherwise each batch
// would have one request.
//
// In a burst, a yield can take hundreds of milliseconds. Heartbeats and replicas skip it: they
// maintain quorum and are already batched.
func (l *link) gatherRequests(yield func()) {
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

// ready waits for a free slot and a queued request, sending loss probes meanwhile. It returns false
// if the stream ends.
func (s *session) ready() bool {
	slots, wake := s.slots, (chan struct{})(nil)
	for {
		select {
		case <-s.done:
			return false
		case <-s.lossProbe:
			s.sendLossProbe()
		case slots <- struct{}{}:
			slots, wake = nil, s.l.wake
		case <-wake:
			return true
		}
	}
}

// fillBatch encodes queued requests into buf and returns their count.
func (l *link) fillBatch(buf []byte) ([]byte, int) {
	m := l.t.alarm.read()
	l.flightMu.Lock()
	b := l.inFlight.free()
	l.mu.Lock()
	b.entries = l.queue.pop(b.entries, l.t.cfg.MaxBatch, batchBytes)
	more := l.queue.n > 0
	heard := l.lastContact()
	heard.keepsLateRequests = l.keepsLateRequests(m.now)
	l.mu.Unlock()
	dead := b.drop(m, heard)
	if len(b.entries) > 0 {
		buf = b.encode(buf, m, l.lane)
		l.inFlight.markSent(b, m)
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

func (s *session) read() error {
	var f frame
	var requests []*protocol.Request
	for {
		b, err := s.conn.Receive()
		if err != nil {
			return err
		}
		if len(b) == 0 { // the echo of a loss probe
			continue
		}
		if err = f.split(b); err == nil {
			requests, err = s.onResponses(&f, requests[:0])
		}
		if err != nil {
			return fmt.Errorf("%w: its response: %w", errProtocol, err)
		}
		if f.deferred != 0 {
			s.onDeferred(f.deferred)
		}
	}
}

var errProtocol = errors.New("peer protocol violation")

// onResponses completes f's requests and returns the scratch slice.
func (s *session) onResponses(f *frame, requests []*protocol.Request) ([]*protocol.Request, error) {
	if f.hasHello || len(f.requests) > 0 {
		return requests, errors.New("the frame has a hello or requests")
	}
	if len(f.responses) == 0 {
		return requests, nil
	}
	l, m := s.l, s.l.t.alarm.read()
	var sent moment
	l.flightMu.Lock()
	requests, of, err := l.inFlight.claim(f.seq, len(f.responses), requests)
	isComplete := err == nil && of.pending == 0
	if err == nil {
		sent = of.sent
	}
	free := isComplete && !l.inFlight.dropDeferred(of) // its slot
	if free {
		l.expectNextBatch(len(of.entries))
	}
	l.lossProbes = 0
	l.flightMu.Unlock()
	if err != nil {
		finish(withoutNil(requests), protocol.ErrPeerLost)
		return requests, err
	}
	l.isStuck.Store(false)
	l.recordContact(m.now)
	l.recordRTT(m.now - sent.now)
	if isComplete {
		l.rtts.add(int64(max(m.now-sent.now, 0)))
	}
	switch {
	case free && m.wall-sent.wall < lowLatencyRTT && !s.isLowLatency: // real time, because stalls shorten the other clock
		s.isLowLatency = true // this slot stays taken, so only one batch can be in flight
	case free && s.isLowLatency && l.t.alarm.starvation.isStarved():
		s.isLowLatency = false // round trips have become long, so the second slot is needed again
		<-s.slots
		<-s.slots
	case free:
		<-s.slots
	}
	l.reportIfIdle()
	return requests, l.finishRequests(f.responses, requests)
}

// finishRequests delivers responses. Nil requests have already expired.
func (l *link) finishRequests(responses [][]byte, requests []*protocol.Request) (bad error) {
	late := 0
	for i, req := range requests {
		if req == nil {
			late++
			continue
		}
		requests[i] = nil
		err := decodeResponse(responses[i], req, l.id)
		switch {
		case err == nil:
		case errors.Is(err, protocol.ErrRequiredField): // the other responses are still readable
			err = unreadableResponseError{fmt.Errorf("cannot read the response of %s: %w", l.id, err)}
		default:
			bad = err
			err = fmt.Errorf("%w: %w: %w", protocol.ErrPeerLost, errProtocol, err)
		}
		req.Done(err)
	}
	l.t.count.late.Add(uint64(late))
	return bad
}

// An unreadableResponseError counts as protocol.ErrInvalidRequest, because a retry would only execute
// the request again.
type unreadableResponseError struct{ error }

func (e unreadableResponseError) Unwrap() []error {
	return []error{e.error, protocol.ErrInvalidRequest}
}

func withoutNil(requests []*protocol.Request) []*protocol.Request {
	n := 0
	for _, req := range requests {
		if req != nil {
			requests[n] = req
			n++
		}
	}
	return requests[:n]
}
