package bench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
	"github.com/noriahq/noria/transport/noriapb"
)

// A streamCaller sends all requests on one stream, and opens a new one when the stream breaks.
type streamCaller struct {
	conn      *grpc.ClientConn
	node      noriapb.NoriaClient
	mailboxes []mailbox // by worker

	mu   sync.Mutex
	open *checkStream // nil for none; guarded by mu
}

// A mailbox receives one worker's response.
type mailbox struct {
	want     atomic.Uint64        // awaited sequence number, or 0; whoever clears it delivers
	count    uint64               // requests sent; owned by the worker
	response chan loadgen.Outcome // capacity 1
}

type checkStream struct {
	stream grpc.BidiStreamingClient[noriapb.StreamChecksRequest, noriapb.StreamChecksResponse]
	cancel context.CancelFunc
	broken chan struct{} // closed when receiving ends
	send   sync.Mutex    // serializes Send
}

// newStreamCaller takes ownership of conn.
func newStreamCaller(conn *grpc.ClientConn, workers int) *streamCaller {
	c := &streamCaller{conn: conn, node: noriapb.NewNoriaClient(conn), mailboxes: make([]mailbox, workers)}
	for i := range c.mailboxes {
		c.mailboxes[i].response = make(chan loadgen.Outcome, 1)
	}
	return c
}

func (c *streamCaller) ensureStream() (*checkStream, error) {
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
	c.open = &checkStream{stream: stream, cancel: cancel, broken: make(chan struct{})}
	go c.receive(c.open)
	return c.open, nil
}

// receive dispatches responses until s breaks.
func (c *streamCaller) receive(s *checkStream) {
	defer close(s.broken)
	defer s.cancel()
	for {
		m, err := s.stream.Recv()
		if err != nil {
			return
		}
		number := m.GetSequence() >> 32
		if number >= uint64(len(c.mailboxes)) {
			continue
		}
		w := &c.mailboxes[number]
		if !w.want.CompareAndSwap(m.GetSequence(), 0) {
			continue // the worker timed out
		}
		o := loadgen.Outcome{Allowed: m.GetDecision().GetAllowed(), Degraded: slices.ContainsFunc(m.GetDecision().GetChecks(), isDegraded)}
		if e := m.GetError(); e != nil {
			o = loadgen.Outcome{Err: codes.Code(uint32(e.GetCode())).String()}
		}
		w.response <- o
	}
}

func isDegraded(r *noriapb.CheckResponse) bool {
	return r.GetSource() == noriapb.Source_SOURCE_DEGRADED
}

func (c *streamCaller) send(ctx context.Context, number int, checks []nodeapi.Check) loadgen.Outcome {
	s, err := c.ensureStream() //nolint:contextcheck // the stream outlives the request that opens it
	if err != nil {
		return loadgen.Outcome{Err: codes.Unavailable.String()}
	}
	w := &c.mailboxes[number]
	w.count++
	sequence := uint64(number)<<32 | w.count&(1<<32-1)
	w.want.Store(sequence)
	s.send.Lock()
	err = s.stream.Send(&noriapb.StreamChecksRequest{Sequence: sequence, Checks: nodeapi.Requests(checks)})
	s.send.Unlock()
	failed := codes.Unavailable
	if err == nil {
		select {
		case o := <-w.response:
			return o
		case <-s.broken:
		case <-ctx.Done():
			failed = codes.DeadlineExceeded
		}
	}
	if !w.want.CompareAndSwap(sequence, 0) {
		return <-w.response // receive is already delivering the response
	}
	return loadgen.Outcome{Err: failed.String()}
}

func (c *streamCaller) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open != nil {
		c.open.cancel()
	}
	_ = c.conn.Close() // the run is over even if this fails
}
