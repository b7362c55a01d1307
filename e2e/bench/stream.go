package bench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
	"github.com/noriahq/noria/transport/noriapb"
)

// A streamCaller sends all requests on one stream, and opens a new one when the stream breaks.
type streamCaller struct {
	conn  *grpc.ClientConn
	node  noriapb.NoriaClient
	slots []slot // one for each worker, by its number

	mu   sync.Mutex
	open *pipe // nil for none; guarded by mu
}

// A slot is where one worker receives its answer.
type slot struct {
	want   atomic.Uint64        // sequence number of the awaited answer, 0 for none; the goroutine that sets it to 0 delivers the answer
	count  uint64               // number of the worker's requests; only the worker uses it
	answer chan loadgen.Outcome // has a capacity of 1
}

// A pipe is one stream.
type pipe struct {
	stream grpc.BidiStreamingClient[noriapb.StreamChecksRequest, noriapb.StreamChecksResponse]
	cancel context.CancelFunc
	broken chan struct{} // closed when no more answers come
	send   sync.Mutex    // a stream takes one message at a time
}

// newStreamCaller returns a caller that uses conn, and closes it in the end.
func newStreamCaller(conn *grpc.ClientConn, workers int) *streamCaller {
	c := &streamCaller{conn: conn, node: noriapb.NewNoriaClient(conn), slots: make([]slot, workers)}
	for i := range c.slots {
		c.slots[i].answer = make(chan loadgen.Outcome, 1)
	}
	return c
}

// opened returns the open stream. It opens one if there is none.
func (c *streamCaller) opened() (*pipe, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open != nil {
		select {
		case <-c.open.broken:
		default:
			return c.open, nil
		}
	}
	ctx, cancel := context.WithCancel(context.Background()) // it outlives the request that opens it
	stream, err := c.node.StreamChecks(ctx)
	if err != nil {
		cancel()
		return nil, err
	}
	c.open = &pipe{stream: stream, cancel: cancel, broken: make(chan struct{})}
	go c.receive(c.open)
	return c.open, nil
}

// receive delivers the answers of s to the waiting workers, until s breaks.
func (c *streamCaller) receive(s *pipe) {
	defer close(s.broken)
	defer s.cancel()
	for {
		m, err := s.stream.Recv()
		if err != nil {
			return
		}
		number := m.GetSequence() >> 32
		if number >= uint64(len(c.slots)) {
			continue
		}
		w := &c.slots[number]
		if !w.want.CompareAndSwap(m.GetSequence(), 0) {
			continue // the worker has given up on this answer
		}
		o := loadgen.Outcome{Allowed: m.GetDecision().GetAllowed(), Degraded: slices.ContainsFunc(m.GetDecision().GetChecks(), isDegraded)}
		if e := m.GetError(); e != nil {
			o = loadgen.Outcome{Err: codes.Code(uint32(e.GetCode())).String()}
		}
		w.answer <- o
	}
}

// isDegraded reports whether r was decided without the holder.
func isDegraded(r *noriapb.CheckResponse) bool {
	return r.GetSource() == noriapb.Source_SOURCE_DEGRADED
}

// ask implements caller.
func (c *streamCaller) ask(ctx context.Context, number int, checks []nodeapi.Check) loadgen.Outcome {
	s, err := c.opened() //nolint:contextcheck // the stream outlives the request that opens it
	if err != nil {
		return loadgen.Outcome{Err: codes.Unavailable.String()}
	}
	w := &c.slots[number]
	w.count++
	sequence := uint64(number)<<32 | w.count&(1<<32-1)
	w.want.Store(sequence)
	s.send.Lock()
	err = s.stream.Send(&noriapb.StreamChecksRequest{Sequence: sequence, Checks: nodeapi.Requests(checks)})
	s.send.Unlock()
	failed := codes.Unavailable
	if err == nil {
		select {
		case o := <-w.answer:
			return o
		case <-s.broken:
		case <-ctx.Done():
			failed = codes.DeadlineExceeded
		}
	}
	if !w.want.CompareAndSwap(sequence, 0) {
		return <-w.answer // receive is already delivering the answer
	}
	return loadgen.Outcome{Err: failed.String()}
}

// close implements caller.
func (c *streamCaller) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open != nil {
		c.open.cancel()
	}
	_ = c.conn.Close() // the run is over even if this fails
}
