package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/ring"
)

// ErrSilent means that an address accepted a connection and kept it open without responding. The
// operating system does that for a process that is paused or overloaded, so the process is alive.
var ErrSilent = errors.New("connection accepted, but no response")

const (
	// maxResponseWait is how long an accepted connection may stay silent. A sidecar accepts connections
	// even to a vanished host, so this exceeds the 10 s after which Istio's closes them.
	maxResponseWait = 12 * time.Second

	// A connection that closes later than lateClose may have timed out in a process that has just
	// resumed. That process gets lateClose again, on a new connection.
	lateClose = time.Second
)

// Identify returns the incarnation (process lifetime) of the node at addr, an IP:port, without
// joining it. It blocks for up to Config.streamTimeout to connect. Then it calls onAccept, and
// blocks for up to 13 s more.
//
// The error wraps ErrSilent if the connection stays open for 12 s without a response. Other errors
// mean that ctx ended, or that the connection was refused, timed out, closed, or is not gossip.
func (g *Gossip) Identify(ctx context.Context, addr string, onAccept func()) (id ring.Member, boot uint64, err error) {
	w, err := g.openTransport()
	if err != nil {
		return "", 0, err
	}
	dialing, cancel := context.WithTimeout(ctx, g.config.streamTimeout)
	defer cancel()
	conn, err := w.dial(dialing, addr)
	if err != nil {
		return "", 0, err
	}
	onAccept()
	accepted := time.Now()
	waiting, cancel := context.WithTimeoutCause(ctx, maxResponseWait, ErrSilent)
	defer cancel()
	who, err := g.exchangeHandshakes(waiting, w, conn)
	switch {
	case err != nil && waiting.Err() != nil:
		err = context.Cause(waiting)
	case err != nil && time.Since(accepted) > lateClose:
		retrying, cancel := context.WithTimeout(ctx, lateClose)
		defer cancel()
		who, err = g.requestHandshake(retrying, w, addr)
	}
	if err != nil {
		return "", 0, fmt.Errorf("identify %s: %w", addr, err)
	}
	return parseName(who.Name)
}
