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

// This file serves peers. The Greet RPC returns this node's handshake (hello), and the Talk RPC
// streams frames: batches of requests, and their responses.

type service struct {
	peerpb.UnimplementedPeerServer
	t  *Transport
	me *identity
}

var errHelloTimeout = status.Errorf(codes.DeadlineExceeded, "no hello within %v", helloTimeout)

// Greet implements peerpb.PeerServer.
func (s *service) Greet(context.Context, *peerpb.GreetRequest) (*peerpb.GreetResponse, error) {
	return &peerpb.GreetResponse{Hello: toProto(s.me.self)}, nil
}

// Talk implements peerpb.PeerServer.
func (s *service) Talk(stream grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	return s.serveStream(&serverStream{stream: stream}, caller(stream.Context()))
}

// A frameStream is the server side of the Talk RPC. Received bytes are valid until the next Receive.
type frameStream interface {
	Receive() ([]byte, error)
	Send(frame []byte) error
}

// A serverStream is a frameStream on the Transport's own server.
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

// streamError strips the gRPC status from a mere disconnect. An oversized message also cancels the
// context, but keeps its status.
func streamError(stream grpc.ServerStream, err error) error {
	if err == nil || status.Code(err) == codes.ResourceExhausted {
		return err
	}
	if status.Code(err) == codes.Unavailable { // the connection is closing; the context may end later
		return net.ErrClosed
	}
	return cmp.Or(context.Cause(stream.Context()), err)
}

// serveStream returns the stream's final status, or nil if the peer disconnected.
func (s *service) serveStream(conn frameStream, p *peer.Peer) error {
	count := &s.t.count
	defer count.streams.Add(-1)
	if most := s.t.capacity(s.t.cfg.MaxStreams); count.streams.Add(1) > int64(most) {
		return s.t.reject(p, status.Errorf(codes.ResourceExhausted, "too many streams: at most %d may be open", most))
	}
	hello, err := s.exchangeHello(conn, p)
	if _, hasStatus := status.FromError(err); !hasStatus {
		return nil // the stream broke, so nobody was rejected
	}
	if err != nil {
		return s.t.reject(p, err)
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
	relayTo ring.Member // tunnel target, or empty
}

// exchangeHello authorizes a peer and responds with this node's hello.
func (s *service) exchangeHello(conn frameStream, p *peer.Peer) (streamRequest, error) {
	starvation := &s.t.alarm.starvation
	hello, err := callWithin(helloTimeout+starvation.allowance(), func() (streamRequest, error) { return firstHello(conn) })
	if err != nil {
		return streamRequest{}, err
	}
	if err := s.t.authorize(p, hello.ID); err != nil {
		return streamRequest{}, err
	}
	if err := s.me.handler.Hello(hello.Hello); err != nil {
		return streamRequest{}, status.Error(codes.FailedPrecondition, err.Error())
	}
	return hello, conn.Send(starvation.pad(helloFrame(s.me.self)))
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

// badFrame returns the status for a malformed frame.
func badFrame(err error) error {
	if errors.Is(err, errTooMany) {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	return status.Error(codes.InvalidArgument, err.Error())
}

func (s *service) serveFrames(conn frameStream, from protocol.Hello) error {
	var out []byte
	r := responder{me: s.me, from: from, next: 1}
	w := newResponseWriter(s, conn)
	defer w.close()
	for {
		in, err := conn.Receive()
		if err != nil {
			return err
		}
		if len(in) == 0 { // echo a loss probe; see session.sendLossProbe
			if err := w.send(nil); err != nil {
				return err
			}
			continue
		}
		if err := r.handle(in); err != nil {
			return badFrame(err)
		}
		s.t.count.countServed(&r)
		for r.more() {
			out = s.t.alarm.starvation.pad(r.encode(out[:0]))
			if err := w.send(out); err != nil {
				return err
			}
		}
		out = reuse(out)
		if len(r.deferred.requests) > 0 {
			if err := w.sendLater(r.deferred); err != nil {
				return err
			}
		}
	}
}

// responder serves one stream's frames, reusing its buffers.
type responder struct {
	me       *identity
	from     protocol.Hello
	next     uint64 // next sequence number
	frame    frame
	requests []protocol.Request
	checks   []protocol.Check
	bad      []malformedRequest
	deferred deferredBatch
	sent     int // responses encoded or deferred for frame
	good     int // the part of sent that is for well-formed requests
}

type malformedRequest struct {
	index  int
	reason string
}

// handle executes a frame's requests. b must not change until all responses are encoded.
func (r *responder) handle(b []byte) error {
	f := &r.frame
	r.sent, r.good, r.deferred = 0, 0, deferredBatch{first: r.next}
	if err := f.split(b); err != nil {
		return err
	}
	if err := r.checkOrder(f); err != nil {
		return err
	}
	if err := r.decode(f.requests); err != nil {
		return err
	}
	switch h, mayDefer := r.me.handler.(protocol.DeferringHandler); {
	case len(r.requests) == 0:
	case mayDefer:
		r.deferred.requests, r.deferred.next = h.HandleOrDefer(r.from.ID, r.requests)
	default:
		r.me.handler.Handle(r.from.ID, r.requests)
	}
	r.next += uint64(len(f.requests))
	return nil
}

func (r *responder) checkOrder(f *frame) error {
	switch {
	case f.hasHello:
		return errors.New("a second hello")
	case len(f.responses) > 0:
		return errors.New("unexpected responses from the requesting side")
	case len(f.requests) > 0 && f.seq != r.next:
		return fmt.Errorf("the first request's number is %d: expected %d", f.seq, r.next)
	}
	return nil
}

// decode fills r.requests and r.bad.
func (r *responder) decode(requests [][]byte) (err error) {
	r.requests, r.checks, r.bad = r.requests[:0], r.checks[:0], r.bad[:0]
	for i, b := range requests {
		r.requests = append(r.requests, protocol.Request{})
		r.checks, err = decodeRequest(b, &r.requests[len(r.requests)-1], r.checks)
		if err != nil {
			r.requests = r.requests[:len(r.requests)-1]
			r.bad = append(r.bad, malformedRequest{i, err.Error()})
		}
		if len(r.checks) > maxItems {
			return errTooMany
		}
	}
	return nil
}

// more skips deferred requests, and reports whether responses remain to be encoded.
func (r *responder) more() bool {
	for ; r.isDeferred(); r.sent, r.good = r.sent+1, r.good+1 {
		r.deferred.seqs = append(r.deferred.seqs, r.seq())
	}
	return r.sent < len(r.frame.requests)
}

// seq returns the sequence number of the next response.
func (r *responder) seq() uint64 { return r.next - uint64(len(r.frame.requests)-r.sent) }

// isMalformed and isDeferred describe the request of the next response.
func (r *responder) isMalformed() bool {
	bad := r.sent - r.good // how many earlier requests were bad
	return bad < len(r.bad) && r.bad[bad].index == r.sent
}

func (r *responder) isDeferred() bool {
	d := &r.deferred
	return len(d.seqs) < len(d.requests) && d.requests[len(d.seqs)].Index == r.good && !r.isMalformed()
}

// encode appends a frame with as many consecutive responses as fit.
func (r *responder) encode(out []byte) []byte {
	out = appendSeq(out, r.seq())
	for first := r.sent; r.sent < len(r.frame.requests) && !r.isDeferred() && len(out) <= batchBytes; r.sent++ {
		if r.isMalformed() {
			out = appendInvalid(out, r.bad[r.sent-r.good].reason)
			continue
		}
		req := &r.requests[r.good]
		if r.sent > first && len(out)+len(req.Response.Body) > batchBytes {
			break
		}
		out = appendResponse(out, req, r.me.self.ID)
		r.good++
	}
	return out
}
