package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer/stream"
	"github.com/noriahq/noria/transport/peerpb"
)

// Limits for opening streams. The first pauses between attempts are short: the system may still
// accept a connection to a process that is dying. Only the next attempt is refused, which shows
// that the process is gone.
const (
	helloWait         = 5 * time.Second
	minReconnectDelay = 5 * time.Millisecond
	maxReconnectDelay = time.Second
	stableStreamAge   = 100 * time.Millisecond // after a stream that lasted this long, the next opens without a pause
)

// run opens a stream, uses it until it breaks, and opens the next, until ctx ends. It pauses after
// a failed attempt. It also pauses after a short-lived stream, but only from the second one in a
// row.
func (l *link) run(ctx context.Context) {
	var pause time.Duration
	for open := opener(l.open); ctx.Err() == nil; {
		lasted, next, err := l.runStream(ctx, open)
		open = next
		if ctx.Err() != nil {
			return
		}
		if lasted >= stableStreamAge || errors.Is(err, errRenewed) {
			pause = 0
		}
		if lasted > 0 && pause == 0 {
			pause = minReconnectDelay
			continue
		}
		l.lose(lost, err)
		pause = max(pause, minReconnectDelay)
		if l.waitToRetry(ctx, pause) {
			pause = min(2*pause, maxReconnectDelay)
		} else {
			pause = minReconnectDelay
		}
	}
}

// waitToRetry waits for about pause. It returns false if the wait ended early, because the peer is
// known to be back or ctx has ended.
func (l *link) waitToRetry(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause - rand.N(pause/4))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.back:
	case <-ctx.Done():
	}
	return false
}

// runStream opens a stream and uses it until it breaks. It returns how long the stream lasted, 0 if
// it did not open, the way to open the next one, and the error for the requests that end with it.
func (l *link) runStream(ctx context.Context, open opener) (lasted time.Duration, next opener, err error) {
	log := l.t.cfg.Logger.With("peer", l.id, "stream", l.lane.String())
	s, err := open(ctx)
	if err != nil {
		if ctx.Err() == nil && l.reachable() {
			log.Log(ctx, l.lossLevel(err), "cannot connect to peer", "err", err)
		}
		return 0, l.open, err
	}
	defer s.leave()
	began := l.t.now()
	l.t.count.opened.Add(1)
	l.onOpened()
	l.t.losses.reconnected(l.id)
	log.Info("connected to peer")
	successor := make(chan opener)
	go func() { successor <- s.awaitRenewal(ctx) }()
	err = askError(s.talk())
	l.onBroken(err)
	lasted = max(l.t.now()-began, 1)
	switch {
	case errors.Is(err, errRenewed) && s.via != l.route.relay():
		log.Debug("reconnecting to peer on another route", "took", lasted)
	case errors.Is(err, errRenewed) && s.wasStuck.Load():
		log.Warn("reconnecting to unresponsive peer", "took", lasted)
	case errors.Is(err, errRenewed):
		log.Info("reconnecting to peer after a certificate change", "took", lasted)
	case ctx.Err() == nil:
		log.Log(ctx, l.lossLevel(err), "lost connection to peer", "err", err, "took", lasted)
	}
	return lasted, <-successor, err
}

// lossLevel returns the level at which to log the loss of the peer. The loss is expected if the
// peer has announced that it leaves. A rejection always needs an operator.
func (l *link) lossLevel(err error) slog.Level {
	switch {
	case l.leaving.Load():
		return slog.LevelDebug
	case errors.Is(err, protocol.ErrPeerRefused):
		return slog.LevelWarn
	}
	return l.t.losses.level(l.id, l.t.now())
}

// reachable reports whether the link's state is other than lost. The caller uses it to log each
// loss only once.
func (l *link) reachable() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state != lost
}

// endpoint returns the peer of l.
func (l *link) endpoint() protocol.Endpoint { return protocol.Endpoint{ID: l.id, Addr: l.addr} }

// open connects to the peer on the link's route, and exchanges hellos with it.
func (l *link) open(ctx context.Context) (*session, error) {
	if _, err := l.t.identity(ctx); err != nil {
		return nil, err
	}
	drain(l.renew)
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	s := newSession(l, l.route.begin(cancel))
	conn, err := l.t.dial(attempt, l.endpoint(), s.via)
	if err == nil {
		s.socket = conn
		l.contact.connected.CompareAndSwap(0, int64(max(l.t.now(), 1)))
		s.conn, _, err = l.t.openStream(attempt, conn, l.endpoint(), "")
	}
	if err != nil {
		return nil, askError(cmp.Or(attempt.Err(), err))
	}
	s.leave = context.AfterFunc(ctx, func() { s.conn.Abort(context.Cause(ctx)) })
	return s, nil
}

var errNoHello = errors.New("peer did not send its hello in time")

// openStream secures conn, opens a Talk on it and exchanges hellos. If relayTo is not empty, it
// requests a tunnel to that member. ctx bounds only these steps. After an error conn is closed.
func (t *Transport) openStream(ctx context.Context, conn net.Conn, to protocol.Endpoint, relayTo ring.Member) (*stream.Conn, protocol.Hello, error) {
	me, err := t.identity(ctx)
	if err != nil {
		conn.Close()
		return nil, protocol.Hello{}, err
	}
	handshake, cancel := context.WithTimeout(ctx, t.cfg.ConnectTimeout)
	defer cancel()
	secured, auth, err := t.cfg.ClientCredentials.ClientHandshake(handshake, to.Addr, conn)
	if err != nil {
		conn.Close()
		return nil, protocol.Hello{}, handshakeError(err)
	}
	talk := stream.Open(secured, to.Addr, peerpb.Peer_Talk_FullMethodName, streamConfig())
	defer context.AfterFunc(ctx, func() { talk.Abort(context.Cause(ctx)) })()
	defer time.AfterFunc(helloWait, func() { talk.Abort(errNoHello) }).Stop()
	sent := talk.Send(appendText(helloFrame(me.self), 5, string(relayTo))) // if this fails, Receive may return the reason
	hello, err := receiveHello(talk)
	if err = cmp.Or(err, sent); err == nil {
		err = t.checkPeer(me, to, hello, auth)
	}
	if err != nil {
		talk.Abort(err)
		return nil, protocol.Hello{}, err
	}
	return talk, hello, nil
}

// checkPeer returns an error unless the sender of hello is the expected node, and this node accepts it.
func (t *Transport) checkPeer(me *identity, expected protocol.Endpoint, hello protocol.Hello, auth credentials.AuthInfo) error {
	if hello.ID != expected.ID {
		return fmt.Errorf("%w: %s now belongs to %q", protocol.ErrPeerRefused, expected.Addr, hello.ID)
	}
	if err := t.identify(auth, hello.ID); err != nil {
		return fmt.Errorf("%w by this node: %w", protocol.ErrPeerRefused, err)
	}
	if err := me.handler.Hello(hello); err != nil {
		return fmt.Errorf("%w by this node: %w", protocol.ErrPeerRefused, err)
	}
	return nil
}

// receiveHello receives the peer's first frame.
func receiveHello(talk *stream.Conn) (protocol.Hello, error) {
	b, err := talk.Receive()
	if err != nil {
		return protocol.Hello{}, err
	}
	var f frame
	if err := f.split(b); err != nil {
		return protocol.Hello{}, fmt.Errorf("%w: %w", errProtocol, err)
	}
	hello, err := f.opening()
	if err != nil {
		return protocol.Hello{}, fmt.Errorf("%w: %w", errProtocol, err)
	}
	return hello, nil
}

// askError returns the error for requests that end because err ended a stream or prevented it from
// opening.
func askError(err error) error {
	switch {
	case errors.Is(err, protocol.ErrPeerRefused):
		return err
	case errors.As(err, new(*relayError)):
		return fmt.Errorf("%w: %w", protocol.ErrPeerLost, err)
	case strings.Contains(err.Error(), "remote error: tls: "):
		return fmt.Errorf("%w: %w", protocol.ErrPeerRefused, explain(err))
	}
	st, ok := status.FromError(err)
	if !ok {
		return fmt.Errorf("%w: %w", protocol.ErrPeerLost, err)
	}
	switch st.Code() {
	case codes.FailedPrecondition, codes.Unimplemented, codes.PermissionDenied, codes.Unauthenticated:
		return refusedError{fmt.Errorf("%w: %s", protocol.ErrPeerRefused, st.Message())}
	default:
		return fmt.Errorf("%w: %s: %s", protocol.ErrPeerLost, st.Code(), st.Message())
	}
}
