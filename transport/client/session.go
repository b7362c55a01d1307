package client

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/failure"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// errUndecided means that nothing was taken: the call was unsent or unprocessed.
var errUndecided = errors.New("request not processed")

// errSilent means that a node sent nothing during a wait of at least minSilence.
var errSilent = errors.New("silent")

const minSilence = 100 * time.Millisecond

// Message limits, half those of a node. Only a single call may exceed them.
const (
	messageChecks = 1000
	messageBytes  = 512 << 10
	checkBytes    = 96 // upper bound, excluding strings
)

func connectParams() grpc.ConnectParams {
	wait := backoff.DefaultConfig
	wait.MaxDelay = connectTimeout
	return grpc.ConnectParams{Backoff: wait, MinConnectTimeout: connectTimeout}
}

// A nodeConn is a connection to one node, with one lazily opened stream.
type nodeConn struct {
	conn *grpc.ClientConn

	mu   sync.Mutex
	last *session // guarded by mu
}

// A call is one request of a stream.
type call struct {
	checks     []*pb.CheckRequest
	lend       *pb.LendRequest // sent in place of checks, or nil
	bytes      int
	idempotent bool
	hasBan     bool
	deadline   time.Time // of its caller; zero for none

	sequence uint64 // 0 until it is sent; guarded by its session's mu

	done     chan struct{}            // closed when response or err is set
	response *pb.StreamChecksResponse // a decision or a lease
	err      error
}

func (w *nodeConn) send(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	s := w.session() //nolint:contextcheck // the stream is shared, so it must outlive the call that opens it
	heard, since := s.received.Load(), time.Now()
	if err := s.enqueue(q); err != nil {
		return nil, err
	}
	select {
	case <-q.done:
		return q.response, q.err
	case <-ctx.Done():
	}
	s.abandon(q)
	if s.received.Load() == heard && time.Since(since) >= minSilence {
		return nil, errSilent
	}
	return nil, ctx.Err()
}

// session returns the current stream, and opens one if there is none.
func (w *nodeConn) session() *session {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.last == nil || w.last.isOver() {
		w.last = &session{sent: map[uint64]*call{}, wake: make(chan struct{}, 1)}
		go w.last.run(w)
	}
	return w.last
}

// A session is one stream to a node.
type session struct {
	wake     chan struct{} // signals the writer
	received atomic.Int64  // messages
	probed   atomic.Int64  // received+1 at the last probe

	mu       sync.Mutex
	queue    []*call          // not sent yet; guarded by mu
	sent     map[uint64]*call // by sequence; guarded by mu
	next     uint64           // last sequence number; guarded by mu
	err      error            // why the stream ended; guarded by mu
	draining bool             // later calls need a new connection; guarded by mu
	closed   bool             // no more calls are accepted; guarded by mu
}

var errDraining = status.Error(codes.Unavailable, "the node requested a new connection")

// isOver reports whether new calls need another stream.
func (s *session) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err != nil || s.draining
}

// watchConn drains the stream after a GOAWAY or disconnect. Otherwise it would pin the old
// connection forever.
func (s *session) watchConn(ctx context.Context, conn *grpc.ClientConn) {
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() { // the state may change after the stream is open
		if !conn.WaitForStateChange(ctx, state) {
			return
		}
	}
	if !conn.WaitForStateChange(ctx, connectivity.Ready) {
		return
	}
	s.mu.Lock()
	s.draining = true
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// closeIfDrained stops accepting calls once a draining queue is empty, and reports whether it did.
func (s *session) closeIfDrained() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = s.draining && len(s.queue) == 0
	return s.closed
}

func (s *session) enqueue(q *call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return wrapUndecided(s.err)
	case s.closed:
		return wrapUndecided(errDraining)
	}
	if s.queue = append(s.queue, q); len(s.queue) == 1 {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
	return nil
}

// abandon removes q, whose caller has given up.
func (s *session) abandon(q *call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.queue {
		if s.queue[i] == q {
			s.queue = append(s.queue[:i], s.queue[i+1:]...)
			return
		}
	}
	if s.sent[q.sequence] == q {
		delete(s.sent, q.sequence) // ignore its response
	}
}

// run opens the stream and serves it until it ends.
func (s *session) run(w *nodeConn) {
	ctx, cancel := context.WithCancel(context.Background()) // it outlives its callers, and ends with the connection
	defer cancel()
	stream, err := pb.NewNoriaClient(w.conn).StreamChecks(ctx)
	if err != nil {
		s.end(err, true)
		return
	}
	go s.write(ctx, stream)
	go s.watchConn(ctx, w.conn)
	for {
		m, err := stream.Recv()
		if err != nil {
			s.end(err, len(stream.Trailer().Get(restUndecided)) > 0)
			return
		}
		s.received.Add(1)
		s.deliver(m)
		for _, more := range m.GetMore() {
			s.deliver(more)
		}
	}
}

// restUndecided (api.restUndecided) is a trailer confirming that requests without a response were
// not processed.
const restUndecided = "noria-rest-undecided"

// write sends queued calls until the stream ends. run gets the error of the stream.
func (s *session) write(ctx context.Context, stream pb.Noria_StreamChecksClient) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		runtime.Gosched() // let more calls join the batch
		for m := s.nextMessage(); m != nil; m = s.nextMessage() {
			if stream.Send(m) != nil {
				return
			}
		}
		if s.closeIfDrained() {
			_ = stream.CloseSend() // the node responds to the rest
			return
		}
	}
}

// nextMessage returns a message with queued calls, or nil if there are none.
func (s *session) nextMessage() *pb.StreamChecksRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	var first *pb.StreamChecksRequest
	taken, checks, bytes := 0, 0, 0
	for _, q := range s.queue {
		checks += len(q.checks)
		bytes += q.bytes
		if first != nil && (checks > messageChecks || bytes > messageBytes) {
			break
		}
		taken++
		s.next++
		m := &pb.StreamChecksRequest{Sequence: s.next, Checks: q.checks, Lend: q.lend, TimeoutNs: timeoutOf(q.deadline)}
		q.sequence, s.sent[s.next] = s.next, q
		if first == nil {
			first = m
			continue
		}
		first.More = append(first.More, m)
	}
	clear(s.queue[:taken])
	if s.queue = s.queue[taken:]; len(s.queue) == 0 {
		s.queue = nil
	}
	return first
}

func (s *session) deliver(m *pb.StreamChecksResponse) {
	s.mu.Lock()
	q := s.sent[m.GetSequence()]
	delete(s.sent, m.GetSequence())
	s.mu.Unlock()
	if q == nil {
		return
	}
	if e := m.GetError(); e != nil {
		q.err = withCause(status.Error(codes.Code(e.GetCode()), e.GetMessage()))
		if codes.Code(e.GetCode()) == codes.ResourceExhausted { // in a stream there is no other reason for this code
			q.err = failure.Overloaded()
		}
		if codes.Code(e.GetCode()) == codes.DeadlineExceeded && !q.deadline.IsZero() {
			q.err = context.DeadlineExceeded
		}
		if isUnavailable(q.err) {
			q.err = wrapUndecided(q.err)
		}
	} else {
		q.response = m
		if m.GetDecision() == nil && m.GetLent() == nil {
			q.err = status.Error(codes.Internal, "the response has no decision")
		}
	}
	close(q.done)
}

// end fails all calls. unprocessed means that the node confirmed deciding none of them.
func (s *session) end(err error, unprocessed bool) {
	s.mu.Lock()
	queue, sent := s.queue, s.sent
	s.queue, s.sent, s.err = nil, nil, err
	s.mu.Unlock()
	for _, q := range queue {
		q.err = wrapUndecided(err)
		close(q.done)
	}
	for _, q := range sent {
		q.err = wrapUndecided(err)
		if !unprocessed {
			q.err = fmt.Errorf("%w: %w", ErrLost, err)
		}
		close(q.done)
	}
}

func wrapUndecided(err error) error { return &undecidedError{err} }

// An undecidedError wraps errUndecided without changing its text.
type undecidedError struct{ error }

func (w *undecidedError) Unwrap() []error { return []error{w.error, errUndecided} }

// GRPCStatus makes status.Code return the code of the wrapped error.
func (w *undecidedError) GRPCStatus() *status.Status { return status.Convert(w.error) }
