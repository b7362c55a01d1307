package peer

import (
	"context"
	"errors"
	"time"
)

// renewWait bounds how long an old stream is used while its successor opens, and then how long it drains.
const renewWait = 250 * time.Millisecond

var errRenewed = errors.New("the stream is replaced by a new one")

// Renew replaces all streams, so that both ends verify certificates again. Call it after
// certificates or CAs change. It does not block, and requests never wait for a TLS handshake: each
// old stream is used until its successor opens, then drained. All old streams close within 500 ms,
// and requests still pending then fail as on a broken stream.
func (t *Transport) Renew() {
	for _, l := range *t.links.Load() {
		signal(l.renew)
	}
}

// stuckAfter is how far a stream's responses may lag behind the peer's other streams.
const stuckAfter = time.Second

// replaceIfStuck replaces a stream that hangs while others work, as when a proxy loses a
// connection. It acts once until the next response, because each stream to a node with a hung disk
// blocks a reader there.
//
// heard is the time of the peer's last message on any stream. The caller holds flightMu. No sent
// request may be waiting, or its retry could be charged twice.
func (l *link) replaceIfStuck(heard instant) {
	if heard-l.inFlight.oldest() >= stuckAfter && !l.isStuck.Swap(true) {
		signal(l.renew)
	}
}

// An opener returns the next stream of a link.
type opener func(context.Context) (*session, error)

// awaitRenewal waits for s to end. On a renewal request, it opens the successor and retires s.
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

// retire drains and closes s.
func (s *session) retire() {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for s.l.hasInFlight() {
		select {
		case <-ticker.C:
		case <-s.lossProbe:
			s.sendLossProbe()
		case <-s.done:
			return
		}
	}
	s.conn.Abort(errRenewed)
}

func (l *link) isSilent() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent
}

func (l *link) hasInFlight() bool {
	l.flightMu.Lock()
	defer l.flightMu.Unlock()
	return !l.inFlight.isEmpty()
}
