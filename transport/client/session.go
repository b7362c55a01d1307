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

	"github.com/noriahq/noria/transport"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// errUndecided means that nothing was taken: the call was never sent, or its node reports that it did not decide.
var errUndecided = errors.New("request not processed")

// errSilent means that a node sent nothing while a caller waited for it. The constant silence is the minimum length of
// that wait.
var errSilent = errors.New("silent")

const silence = 100 * time.Millisecond

// Limits on the size of a message, which are half of a node's limits. Only a single call may exceed them.
const (
	messageChecks = 1000
	messageBytes  = 512 << 10
	checkBytes    = 96 // upper bound for a check besides its texts
)

func connectParams() grpc.ConnectParams {
	wait := backoff.DefaultConfig
	wait.MaxDelay = connectWait
	return grpc.ConnectParams{Backoff: wait, MinConnectTimeout: connectWait}
}

// A nodeConn is the connection to one node. It has one stream at a time, which is opened when a call needs it.
type nodeConn struct {
	conn *grpc.ClientConn

	mu   sync.Mutex
	last *session // guarded by mu
}

// A call is one request of a stream.
type call struct {
	checks   []*pb.CheckRequest
	lend     *pb.LendRequest // sent in place of checks, or nil
	bytes    int
	repeats  bool      // it may be sent twice
	hasBan   bool      // one of its limits has a ban
	deadline time.Time // of its caller; zero for none

	sequence uint64 // 0 until it is sent; guarded by its session's mu

	done   chan struct{}            // closed when answer or err is set
	answer *pb.StreamChecksResponse // with a decision or a loan
	err    error
}

// ask sends q on the node's stream and waits for the answer.
func (w *nodeConn) ask(ctx context.Context, q *call) (*pb.StreamChecksResponse, error) {
	s := w.session() //nolint:contextcheck // the stream is shared, so it must outlive the call that opens it
	heard, since := s.heard.Load(), time.Now()
	if err := s.enqueue(q); err != nil {
		return nil, err
	}
	select {
	case <-q.done:
		return q.answer, q.err
	case <-ctx.Done():
	}
	s.abandon(q)
	if s.heard.Load() == heard && time.Since(since) >= silence {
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
	wake   chan struct{} // has a value if the writer has to look at the queue again
	heard  atomic.Int64  // number of messages received
	probed atomic.Int64  // heard+1 at the time of the last probe

	mu    sync.Mutex
	queue []*call          // not sent yet; guarded by mu
	sent  map[uint64]*call // by sequence; guarded by mu
	next  uint64           // last sequence number; guarded by mu
	err   error            // why the stream ended; guarded by mu
	moved bool             // the node wants a new connection, which later calls have to use; guarded by mu
	shut  bool             // no more calls are accepted; guarded by mu
}

// errMoved means that a call came too late for a stream whose connection is about to end.
var errMoved = status.Error(codes.Unavailable, "the node requested a new connection")

// isOver reports whether new calls need another stream.
func (s *session) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err != nil || s.moved
}

// watchConn moves calls away from the stream once the node has asked for a new connection, or the connection is lost.
// Otherwise the stream would keep the old connection for ever.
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
	s.moved = true
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// shutIfMoved stops accepting calls if the stream is to end and its queue is empty, and reports whether it did.
func (s *session) shutIfMoved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shut = s.moved && len(s.queue) == 0
	return s.shut
}

// enqueue queues q, or returns an error if the stream accepts no more calls.
func (s *session) enqueue(q *call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return wrapUndecided(s.err)
	case s.shut:
		return wrapUndecided(errMoved)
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
		delete(s.sent, q.sequence) // its answer will be ignored
	}
}

// run opens the stream, sends the queued calls and reads answers until the stream ends.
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
		s.heard.Add(1)
		s.deliver(m)
		for _, more := range m.GetMore() {
			s.deliver(more)
		}
	}
}

// restUndecided is a trailer of a stream whose node has answered all requests that it read. It is api.RestUndecided.
const restUndecided = "noria-rest-undecided"

// write sends queued calls until the stream ends. run gets the error of the stream.
func (s *session) write(ctx context.Context, stream pb.Noria_StreamChecksClient) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		runtime.Gosched() // lets goroutines that are about to call do so first
		for m := s.nextMessage(); m != nil; m = s.nextMessage() {
			if stream.Send(m) != nil {
				return
			}
		}
		if s.shutIfMoved() {
			_ = stream.CloseSend() // the node answers the rest, and ends the stream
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

// deliver passes an answer to the caller that waits for it.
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
			q.err = transport.Overloaded()
		}
		if codes.Code(e.GetCode()) == codes.DeadlineExceeded && !q.deadline.IsZero() {
			q.err = context.DeadlineExceeded
		}
		if isUnavailable(q.err) {
			q.err = wrapUndecided(q.err)
		}
	} else {
		q.answer = m
		if m.GetDecision() == nil && m.GetLent() == nil {
			q.err = status.Error(codes.Internal, "the response has no decision")
		}
	}
	close(q.done)
}

// end ends the stream and all its calls. The argument rest is true if the node has confirmed that it did not decide on
// the unanswered calls.
func (s *session) end(err error, rest bool) {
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
		if !rest {
			q.err = fmt.Errorf("%w: %w", ErrLost, err)
		}
		close(q.done)
	}
}

// wrapUndecided returns an error that wraps err and errUndecided.
func wrapUndecided(err error) error { return &undecidedError{err} }

// An undecidedError wraps errUndecided, but has only the text of its own error.
type undecidedError struct{ error }

func (w *undecidedError) Unwrap() []error { return []error{w.error, errUndecided} }

// GRPCStatus makes status.Code return the code of the wrapped error.
func (w *undecidedError) GRPCStatus() *status.Status { return status.Convert(w.error) }
