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
	"github.com/noriahq/noria/transport/peer/internal/stream"
	"github.com/noriahq/noria/transport/peerpb"
)

// Reconnect backoff starts short: a dying process may still accept a connection, and only the next,
// refused attempt shows that it is gone.
const (
	helloTimeout      = 5 * time.Second
	minReconnectDelay = 5 * time.Millisecond
	maxReconnectDelay = time.Second
	stableStreamAge   = 100 * time.Millisecond // resets the backoff
)

// run keeps a stream open until ctx ends. It backs off after a failed attempt or consecutive
// short-lived streams.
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
		l.failAll(lost, err)
		pause = max(pause, minReconnectDelay)
		if l.waitToRetry(ctx, pause) {
			pause = min(2*pause, maxReconnectDelay)
		} else {
			pause = minReconnectDelay
		}
	}
}

// waitToRetry sleeps for a jittered pause. It returns false if interrupted by ctx or the peer's return.
func (l *link) waitToRetry(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause - rand.N(pause/4))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.retryNow:
	case <-ctx.Done():
	}
	return false
}

// runStream runs one stream until it breaks. lasted is 0 if it never opened, and err is for its
// pending requests.
func (l *link) runStream(ctx context.Context, open opener) (lasted time.Duration, next opener, err error) {
	log := l.t.cfg.Logger.With("peer", l.id, "stream", l.lane.String())
	s, err := open(ctx)
	if err != nil {
		if ctx.Err() == nil && l.reachable() {
			log.Log(ctx, l.lossLevel(err), "cannot connect to peer", "err", err)
		}
		return 0, l.open, err
	}
	defer s.unregister()
	began := l.t.now()
	l.t.count.opened.Add(1)
	l.onOpened()
	l.t.losses.reconnected(l.id)
	log.Info("connected to peer")
	successor := make(chan opener)
	go func() { successor <- s.awaitRenewal(ctx) }()
	err = requestError(s.run())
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
		if l.onDisconnect != nil && !l.leaving.Load() {
			l.onDisconnect()
		}
	}
	return lasted, <-successor, err
}

// lossLevel returns the log level for a lost peer. An announced departure is expected; a rejection
// needs an operator.
func (l *link) lossLevel(err error) slog.Level {
	switch {
	case l.leaving.Load():
		return slog.LevelDebug
	case errors.Is(err, protocol.ErrPeerRefused):
		return slog.LevelWarn
	}
	return l.t.losses.level(l.id, l.t.now())
}

// reachable reports whether l is not yet lost, so that the caller logs each loss only once.
func (l *link) reachable() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state != lost
}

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
		return nil, requestError(cmp.Or(attempt.Err(), err))
	}
	s.unregister = context.AfterFunc(ctx, func() { s.conn.Abort(context.Cause(ctx)) })
	return s, nil
}

var errNoHello = errors.New("peer did not send its hello in time")

// openStream secures conn, starts the request stream (the Talk RPC) and exchanges hellos,
// requesting a tunnel if relayTo is set. ctx bounds only the setup. It closes conn on error.
func (t *Transport) openStream(
	ctx context.Context, conn net.Conn, to protocol.Endpoint, relayTo ring.Member,
) (*stream.Conn, protocol.Hello, error) {
	me, err := t.identity(ctx)
	if err != nil {
		conn.Close()
		return nil, protocol.Hello{}, err
	}
	starvation := &t.alarm.starvation
	handshake, cancel := context.WithTimeout(ctx, t.cfg.ConnectTimeout+starvation.allowance())
	defer cancel()
	secured, auth, err := t.cfg.ClientCredentials.ClientHandshake(handshake, to.Addr, conn)
	if err != nil {
		conn.Close()
		return nil, protocol.Hello{}, handshakeError(err)
	}
	talk := stream.Open(secured, to.Addr, peerpb.Peer_Talk_FullMethodName, streamConfig())
	defer context.AfterFunc(ctx, func() { talk.Abort(context.Cause(ctx)) })()
	defer time.AfterFunc(helloTimeout+starvation.allowance(), func() { talk.Abort(errNoHello) }).Stop()
	first := starvation.pad(appendText(helloFrame(me.self), 5, string(relayTo)))
	sent := talk.Send(first) // if this fails, Receive may return the reason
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

// checkPeer verifies the peer's identity and compatibility.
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

// requestError maps a stream error to the error for its requests.
func requestError(err error) error {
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
		return remoteRejection{fmt.Errorf("%w: %s", protocol.ErrPeerRefused, st.Message())}
	default:
		return fmt.Errorf("%w: %s: %s", protocol.ErrPeerLost, st.Code(), st.Message())
	}
}
