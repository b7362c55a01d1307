package peer

import (
	"context"
	"errors"
	"time"
)

// renewWait is how long a stream that is being replaced stays in use while its successor opens, and
// then how long it waits for its open responses.
const renewWait = 250 * time.Millisecond

var errRenewed = errors.New("the stream is replaced by a new one")

// Renew replaces the streams to all peers, so that both ends check each other's certificates again.
// It is for callers whose certificates or CAs have changed, and does not block. Each stream carries
// requests until its successor is open, so that no request waits for a TLS handshake, and closes
// once they are answered.
//
// All old streams are closed within 500 ms. Requests that are still unanswered then end as if the
// stream had broken.
func (t *Transport) Renew() {
	for _, l := range *t.links.Load() {
		signal(l.renew)
	}
}

// stuckAfter is how long a peer has to respond on other streams before one without responses counts
// as stuck.
const stuckAfter = time.Second

// replaceIfStuck replaces a stream that owes responses although the peer was heard much later, as
// when a proxy has lost one connection. It does so once until the next response, because each
// stream to a node with a hung disk blocks a reader there.
//
// The caller holds flightMu. No sent request may still wait, because its retry could be charged twice.
func (l *link) replaceIfStuck(heard instant) {
	if heard-l.flight.oldest() >= stuckAfter && !l.isStuck.Swap(true) {
		signal(l.renew)
	}
}

// An opener returns the next stream of a link.
type opener func(context.Context) (*session, error)

// awaitRenewal waits until s ends or has to be replaced. In the second case it opens the successor,
// and retires s.
func (s *session) awaitRenewal(ctx context.Context) opener {
	select {
	case <-s.done:
		return s.l.open
	case <-s.l.renew:
	}
	s.wasStuck.Store(s.l.isStuck.Load())
	if s.wasStuck.Load() || s.via != s.l.route.relay() {
		discardOnClose(s.socket)
	}
	retire := func() {
		s.retiring.Store(true)
		signal(s.l.wake)
	}
	slow := time.AfterFunc(renewWait, retire)
	defer slow.Stop()
	stuck := time.AfterFunc(2*renewWait, func() { s.conn.Abort(errRenewed) })
	defer stuck.Stop()
	next, err := s.l.open(ctx)
	retire()
	if err == nil && next.via != s.via && s.l.isSilent() {
		s.conn.Abort(errRenewed) // the old route will bring no responses
	}
	<-s.done
	return func(context.Context) (*session, error) { return next, err }
}

// retire closes s once its requests are answered.
func (s *session) retire() {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for s.l.hasInFlight() {
		select {
		case <-ticker.C:
		case <-s.nudge:
			s.sendNudge()
		case <-s.done:
			return
		}
	}
	s.conn.Abort(errRenewed)
}

// isSilent reports whether the peer has stopped responding.
func (l *link) isSilent() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent
}

// hasInFlight reports whether the peer owes a response.
func (l *link) hasInFlight() bool {
	l.flightMu.Lock()
	defer l.flightMu.Unlock()
	return l.flight.oldest() != never
}
