package peer

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/transport/peer/stream"
	"github.com/noriahq/noria/transport/peerpb"
)

func streamConfig() stream.Config {
	return stream.Config{MaxMessage: maxMessage, Idle: keepTime, Wait: keepWait}
}

// hosted is the set of streams that peers have opened on connections of their own.
type hosted struct {
	mu      sync.Mutex
	streams map[*stream.Conn]bool // guarded by mu; nil after end
	running sync.WaitGroup        // Add under mu, and not after end
}

func newHosted() *hosted { return &hosted{streams: map[*stream.Conn]bool{}} }

// add runs talk in a goroutine, and then ends c with the result. After end it closes c at once.
func (h *hosted) add(c *stream.Conn, talk func() error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.streams == nil {
		c.Abort(errEnded)
		return
	}
	h.streams[c] = true
	h.running.Go(func() {
		c.End(talk())
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.streams, c)
	})
}

var errEnded = errors.New("this node has stopped serving its peers")

// end closes all streams and returns when their goroutines have ended. Later streams are closed at once.
func (h *hosted) end() {
	h.mu.Lock()
	streams := h.streams
	h.streams = nil
	h.mu.Unlock()
	for c := range streams {
		c.Abort(errEnded)
	}
	h.running.Wait()
}

// host serves the peer at the other end of c, which p describes. It returns the status with which the stream ends.
func (t *Transport) host(c *stream.Conn, p *peer.Peer) error {
	if err := t.admit(p, ""); err != nil {
		return t.refuse(p, err)
	}
	if c.Method() != peerpb.Peer_Talk_FullMethodName {
		return status.Errorf(codes.Unimplemented, "unknown method %s", c.Method())
	}
	s := &service{t: t, me: t.me.Load()}
	return s.talk(c, p)
}

// Talk implements peerpb.PeerServer. It serves peers whose stream shares its connection with others, as with gRPC's own
// client.
func (s *service) Talk(stream grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	return s.talk(&sharer{stream: stream, pool: s.t.codec.pool}, caller(stream.Context()))
}

// sharer is the talker for a stream of gRPC's server.
type sharer struct {
	stream grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]
	pool   *buffers
	in     incoming
}

// Receive implements talker.
func (s *sharer) Receive() ([]byte, error) {
	s.in.release()
	err := s.stream.RecvMsg(&s.in)
	return s.in.bytes, s.why(err)
}

// Send implements talker.
func (s *sharer) Send(frame []byte) error {
	buf := s.pool.Get(len(frame))
	copy(*buf, frame)
	return s.why(s.stream.SendMsg(&outgoing{buf}))
}

// why returns the cause with which the stream's context ended, if err is not nil and there is one. Otherwise it returns err.
func (s *sharer) why(err error) error {
	if gone := context.Cause(s.stream.Context()); err != nil && gone != nil {
		return gone
	}
	return err
}
