package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// service serves peers.
type service struct {
	peerpb.UnimplementedPeerServer
	t  *Transport
	me *identity
}

var errHelloTimeout = status.Errorf(codes.DeadlineExceeded, "no hello within %v", helloWait)

// Greet implements peerpb.PeerServer.
func (s *service) Greet(context.Context, *peerpb.GreetRequest) (*peerpb.GreetResponse, error) {
	return &peerpb.GreetResponse{Hello: toProto(s.me.self)}, nil
}

// Talk implements peerpb.PeerServer.
func (s *service) Talk(stream grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	return s.talk(&serverStream{stream: stream}, caller(stream.Context()))
}

// A frameStream is the serving end of a Talk. The bytes from Receive are valid until its next call.
type frameStream interface {
	Receive() ([]byte, error)
	Send(frame []byte) error
}

// A serverStream is the frameStream for a stream of the Transport's own server.
type serverStream struct {
	stream         grpc.ServerStream
	sent, received []byte // fields, because gRPC takes their addresses
}

// Receive implements frameStream.
func (s *serverStream) Receive() ([]byte, error) {
	err := s.stream.RecvMsg(&s.received)
	return s.received, streamError(s.stream, err)
}

// Send implements frameStream.
func (s *serverStream) Send(frame []byte) error {
	s.sent = frame
	return streamError(s.stream, s.stream.SendMsg(&s.sent))
}

// streamError turns err, which may be nil, into an error without a gRPC status if it only means
// that the peer has gone. An oversized message also ends the stream's context, but keeps its status.
func streamError(stream grpc.ServerStream, err error) error {
	if err == nil || status.Code(err) == codes.ResourceExhausted {
		return err
	}
	if status.Code(err) == codes.Unavailable { // the connection is closing; the context may end later
		return net.ErrClosed
	}
	return cmp.Or(context.Cause(stream.Context()), err)
}

// talk serves conn, whose peer is p, until the stream ends. It returns the final status, or nil if
// the peer has gone.
func (s *service) talk(conn frameStream, p *peer.Peer) error {
	count := &s.t.count
	defer count.streams.Add(-1)
	if most := s.t.capacity(s.t.cfg.MaxStreams); count.streams.Add(1) > int64(most) {
		return s.t.refuse(p, status.Errorf(codes.ResourceExhausted, "too many streams: at most %d may be open", most))
	}
	hello, err := s.exchangeHello(conn, p)
	if _, hasStatus := status.FromError(err); !hasStatus {
		return nil // the stream broke, so nobody was rejected
	}
	if err != nil {
		return s.t.refuse(p, err)
	}
	if hello.relayTo != "" {
		return s.t.relay(conn, hello.relayTo)
	}
	err = s.serveFrames(conn, hello.Hello)
	if _, hasStatus := status.FromError(err); !hasStatus {
		return nil // the peer has gone
	}
	s.t.logPeerError("inbound peer stream ended", string(hello.ID), err)
	return err
}

// A streamRequest is the first frame from a peer that opens a stream.
type streamRequest struct {
	protocol.Hello
	relayTo ring.Member // the target of a tunnel; empty if the stream is for this node
}

// exchangeHello exchanges hellos with a peer, and returns an error if this node does not serve it.
func (s *service) exchangeHello(conn frameStream, p *peer.Peer) (streamRequest, error) {
	hello, err := callWithin(helloWait, func() (streamRequest, error) { return firstHello(conn) })
	if err != nil {
		return streamRequest{}, err
	}
	if err := s.t.admit(p, hello.ID); err != nil {
		return streamRequest{}, err
	}
	if err := s.me.handler.Hello(hello.Hello); err != nil {
		return streamRequest{}, status.Error(codes.FailedPrecondition, err.Error())
	}
	return hello, conn.Send(helloFrame(s.me.self))
}

// callWithin returns the result of f, or errHelloTimeout after wait. f then keeps running until its
// stream ends.
func callWithin(wait time.Duration, f func() (streamRequest, error)) (streamRequest, error) {
	type result struct {
		hello streamRequest
		err   error
	}
	done := make(chan result, 1)
	go func() {
		hello, err := f()
		done <- result{hello, err}
	}()
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case r := <-done:
		return r.hello, r.err
	case <-timer.C:
		return streamRequest{}, errHelloTimeout
	}
}

func firstHello(conn frameStream) (streamRequest, error) {
	b, err := conn.Receive()
	if err != nil {
		return streamRequest{}, err
	}
	var f frame
	if err := f.split(b); err != nil {
		return streamRequest{}, badFrame(err)
	}
	hello, err := f.opening()
	if err != nil {
		return streamRequest{}, badFrame(err)
	}
	return streamRequest{hello, ring.Member(f.relayTo)}, nil
}

// badFrame returns the status with which a stream ends after a frame that cannot be answered.
func badFrame(err error) error {
	if errors.Is(err, errTooMany) {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	return status.Error(codes.InvalidArgument, err.Error())
}

// serveFrames responds to frames until the Talk ends, and returns the reason.
func (s *service) serveFrames(conn frameStream, from protocol.Hello) error {
	var out []byte
	r := responder{me: s.me, from: from, next: 1}
	for {
		in, err := conn.Receive()
		if err != nil {
			return err
		}
		if len(in) == 0 { // a nudge: see session.sendNudge
			if err := conn.Send(nil); err != nil {
				return err
			}
			continue
		}
		if err := r.answer(in); err != nil {
			return badFrame(err)
		}
		s.t.count.countAnswered(&r)
		for r.more() {
			out = r.encode(out[:0])
			if err := conn.Send(out); err != nil {
				return err
			}
		}
		out = reuse(out)
	}
}

// responder serves the frames of one stream. It reuses its memory for each.
type responder struct {
	me     *identity
	from   protocol.Hello
	next   uint64 // the number of the next request
	frame  frame
	asks   []protocol.Ask
	checks []protocol.Check
	bad    []invalid
	sent   int // how many requests of frame have encoded responses
	good   int // how many of those could be decoded, and so are in the field asks
}

// invalid is a request of a frame that could not be decoded.
type invalid struct {
	index  int
	reason string
}

// answer executes the requests of the frame in b. b must not change until all responses are encoded.
func (r *responder) answer(b []byte) error {
	f := &r.frame
	r.sent, r.good = 0, 0
	if err := f.split(b); err != nil {
		return err
	}
	if err := r.checkOrder(f); err != nil {
		return err
	}
	if err := r.decode(f.asks); err != nil {
		return err
	}
	if len(r.asks) > 0 {
		r.me.handler.Answer(r.from.ID, r.asks)
	}
	r.next += uint64(len(f.asks))
	return nil
}

// checkOrder returns an error if f may not come next.
func (r *responder) checkOrder(f *frame) error {
	switch {
	case f.hasHello:
		return errors.New("a second hello")
	case len(f.answers) > 0:
		return errors.New("unexpected responses from the requesting side")
	case len(f.asks) > 0 && f.seq != r.next:
		return fmt.Errorf("the first ask's number is %d: expected %d", f.seq, r.next)
	}
	return nil
}

// decode decodes asks into r.asks, and records those that cannot be decoded in r.bad.
func (r *responder) decode(asks [][]byte) (err error) {
	r.asks, r.checks, r.bad = r.asks[:0], r.checks[:0], r.bad[:0]
	for i, b := range asks {
		r.asks = append(r.asks, protocol.Ask{})
		r.checks, err = decodeAsk(b, &r.asks[len(r.asks)-1], r.checks)
		if err != nil {
			r.asks = r.asks[:len(r.asks)-1]
			r.bad = append(r.bad, invalid{i, err.Error()})
		}
		if len(r.checks) > maxItems {
			return errTooMany
		}
	}
	return nil
}

// more reports whether there are responses that are not encoded.
func (r *responder) more() bool { return r.sent < len(r.frame.asks) }

// encode appends a frame with responses in the order of the requests: all that are left, or as many
// as fit into a message.
func (r *responder) encode(out []byte) []byte {
	out = appendSeq(out, r.next-uint64(len(r.frame.asks)-r.sent))
	for first := r.sent; r.more() && len(out) <= batchBytes; r.sent++ {
		bad := r.sent - r.good // how many earlier requests were bad
		if bad < len(r.bad) && r.bad[bad].index == r.sent {
			out = appendInvalid(out, r.bad[bad].reason)
			continue
		}
		a := &r.asks[r.good]
		if r.sent > first && len(out)+len(a.Answer.Body) > batchBytes {
			break
		}
		out = appendAnswer(out, a, r.me.self.ID)
		r.good++
	}
	return out
}
