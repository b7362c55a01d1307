package gateway

import (
	"context"
	"crypto/rand"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// statusGoingAway is the WebSocket status of a server that stops (RFC 6455, section 7.4.1).
	statusGoingAway = 1001

	// frameWait is how long a stop waits for frames in transit to end, and for the upstream's Close frame.
	frameWait = 500 * time.Millisecond
)

// webSockets are a gateway's open WebSockets. They are safe for concurrent use.
type webSockets struct {
	mu   sync.Mutex
	open map[*closableSocket]struct{} // guarded by mu
}

// CloseWebSockets sends a Close frame with the status 1001 to both ends of each open WebSocket. It
// waits until their requests have ended, for about a second at most, or until ctx ends. Call it during
// graceful shutdown, because http.Server.Shutdown ignores them.
func (g *Gateway) CloseWebSockets(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*frameWait)
	defer cancel()
	var closing sync.WaitGroup
	g.sockets.mu.Lock()
	for s := range g.sockets.open {
		closing.Go(func() { s.goAway(ctx) })
	}
	g.sockets.mu.Unlock()
	closing.Wait()
}

func (w *webSockets) add(upstream io.ReadWriteCloser) *closableSocket {
	s := &closableSocket{upstream: upstream, ended: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[*closableSocket]struct{}{}
	}
	w.open[s] = struct{}{}
	return s
}

func (w *webSockets) remove(s *closableSocket) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.open, s)
	close(s.ended)
}

// A closableSocket is a WebSocket's upstream connection, into which the gateway can insert Close frames
// between those of the two ends. One Read and one Write may run concurrently.
type closableSocket struct {
	upstream    io.ReadWriteCloser
	isGoingAway atomic.Bool
	ended       chan struct{} // closed with the request

	// Used by Read only.
	fromUpstream    frameReader
	hasClosedClient bool

	writing           sync.Mutex
	fromClient        frameReader // guarded by writing
	hasClosedUpstream bool        // guarded by writing
}

func (s *closableSocket) goAway(ctx context.Context) {
	s.isGoingAway.Store(true)
	defer time.AfterFunc(frameWait, func() { _ = s.upstream.Close() }).Stop() // wakes Read and Write
	_, _ = s.Write(nil)                                                       // after an error, only the client gets a Close frame
	select {
	case <-s.ended:
	case <-ctx.Done():
	}
}

// Write implements io.Writer. After the gateway's Close frame, it discards the client's frames.
func (s *closableSocket) Write(p []byte) (int, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	isGoingAway, n := s.isGoingAway.Load(), 0
	for n < len(p) && (!isGoingAway || !s.fromClient.isBetweenFrames()) {
		n += s.fromClient.advance(p[n:])
	}
	if n > 0 {
		if written, err := s.upstream.Write(p[:n]); err != nil && !s.isGoingAway.Load() {
			return written, err
		}
	}
	if isGoingAway && s.fromClient.isBetweenFrames() && !s.hasClosedUpstream {
		s.hasClosedUpstream = true
		_, _ = s.upstream.Write(masked(closeFrame(statusGoingAway, ""))) // Read sees any failure too
	}
	return len(p), nil
}

// Read implements io.Reader. When the gateway stops, it forwards frames up to the upstream's Close
// frame, and replaces that with its own.
func (s *closableSocket) Read(p []byte) (int, error) {
	if s.hasClosedClient {
		time.Sleep(closeLinger)
		return 0, io.EOF
	}
	const ownSize = 4 // of the gateway's Close frame
	n, err := s.upstream.Read(p[:max(len(p)-ownSize, 1)])
	isGoingAway, passed := s.isGoingAway.Load(), 0
	for passed < n && (!isGoingAway || !s.fromUpstream.beginsClose(p[passed:n])) {
		passed += s.fromUpstream.advance(p[passed:n])
	}
	if !isGoingAway || passed == n && err == nil || !s.fromUpstream.isBetweenFrames() {
		return n, err
	}
	s.hasClosedClient = true
	return passed + copy(p[passed:], closeFrame(statusGoingAway, "")), nil
}

// CloseWrite half-closes the upstream connection.
func (s *closableSocket) CloseWrite() error { return closeWrite(s.upstream) }

// Close implements io.Closer.
func (s *closableSocket) Close() error { return s.upstream.Close() }

// masked returns a short frame as a client sends it (RFC 6455, section 5.3).
func masked(frame []byte) []byte {
	var key [4]byte
	_, _ = rand.Read(key[:]) // it never fails
	out := append([]byte{frame[0], frame[1] | maskBit}, key[:]...)
	for i, b := range frame[2:] {
		out = append(out, b^key[i%len(key)])
	}
	return out
}
