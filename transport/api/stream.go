package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/shed"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// A stream is one StreamChecks call. It has a reader goroutine, a writer, and one goroutine per request.
//
// With too many checks in flight the server stops reading, and gRPC flow control applies
// backpressure. Delayed responses do not count as in flight. On a busy stream, neither do sync
// checks (which wait for replication) or checks waiting for an unresponsive holder: they are
// parked.
type stream struct {
	*service
	rpc       pb.Noria_StreamChecksServer
	inFlight  *semaphore.Weighted
	deciding  atomic.Int64   // checks that are at the limiter
	held      sync.WaitGroup // delayed responses and parked checks; added to only while in flight
	responses chan *pb.StreamChecksResponse
	batches   atomic.Bool // the client batches requests, so it accepts batched responses
}

// restUndecided is the trailer of a stream ended by shutdown or token revocation. It means that
// requests without a response were not processed.
const restUndecided = "noria-rest-undecided"

// StreamChecks implements pb.NoriaServer.
func (s *service) StreamChecks(rpc pb.Noria_StreamChecksServer) error {
	st := &stream{
		service:   s,
		rpc:       rpc,
		inFlight:  semaphore.NewWeighted(s.inFlight),
		responses: make(chan *pb.StreamChecksResponse, 64),
	}
	written := make(chan error, 1)
	go func() { written <- st.write() }()
	early, err := st.serve(rpc.Context())
	close(st.responses)
	werr := <-written
	if early && werr == nil {
		rpc.SetTrailer(metadata.Pairs(restUndecided, "1"))
	}
	if err == nil {
		err = werr
	}
	return err
}

// serve reads requests until EOF, cancellation, token revocation or shutdown, then waits for their
// responses. early reports whether unread requests may remain.
func (st *stream) serve(ctx context.Context) (early bool, err error) {
	read := make(chan error, 1)
	go func() { read <- st.read(ctx) }()
	revoked := bearer.Revoked(ctx)
	select {
	case err = <-read:
	case <-st.stopping:
		early, err = true, status.Error(codes.Unavailable, "the server is shutting down; requests without a response were not processed")
	case <-revoked.Done():
		early, err = true, context.Cause(revoked)
	}
	// Acquiring the whole semaphore drains in-flight requests and prevents new ones.
	if acquired := st.inFlight.Acquire(context.WithoutCancel(ctx), st.service.inFlight); acquired != nil {
		return false, failure.GRPC(fmt.Errorf("%w: %w", cluster.ErrClosed, acquired)) // impossible: the context never ends
	}
	st.held.Wait()
	return early, err
}

// read starts each received request. It returns nil at EOF.
func (st *stream) read(ctx context.Context) error {
	for {
		m, err := st.rpc.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := st.start(ctx, m); err != nil {
			return failure.GRPC(err)
		}
	}
}

// start processes m and its batched requests in the background.
func (st *stream) start(ctx context.Context, m *pb.StreamChecksRequest) error {
	weight := int64(min(max(1, len(m.GetChecks())), MaxChecks))
	if err := st.inFlight.Acquire(ctx, weight); err != nil {
		return err
	}
	if len(m.GetMore()) > 0 {
		st.batches.Store(true)
	}
	go func() {
		growStack(weight)
		st.decide(ctx, m, weight)
	}()
	for _, more := range m.GetMore() {
		if err := st.start(ctx, more); err != nil {
			return err
		}
	}
	return nil
}

// growStack preallocates the stack that a forwarded check needs. Growing copies the stack, which is
// cheap while it is empty but costs an eighth of the CPU time mid-check.
//
//go:noinline
func growStack(i int64) byte {
	var frame [5 << 10]byte
	return frame[i] // i <= MaxChecks; keeps the compiler from dropping the frame
}

// decide responds to m and releases its weight.
func (st *stream) decide(ctx context.Context, m *pb.StreamChecksRequest, weight int64) {
	if !st.gate.Wait(ctx, shed.GRPC, shed.Check) {
		st.respond(ctx, m.GetSequence(), nil, failure.ErrOverloaded)
		st.inFlight.Release(weight)
		return
	}
	if m.GetLend() != nil && len(m.GetChecks()) == 0 {
		loan, err := st.lend(ctx, m.GetLend())
		st.send(ctx, &pb.StreamChecksResponse{Sequence: m.GetSequence(), Lent: loan}, err)
		st.inFlight.Release(weight)
		return
	}
	v, isParked, err := st.checkOrPark(ctx, m, weight)
	if err != nil || !st.delayer.hold(ctx, v.delay) {
		st.respond(ctx, m.GetSequence(), &v, err)
		st.release(weight, isParked)
		return
	}
	defer st.delayer.release() // only after sending, which bounds delayed responses
	st.held.Add(1)
	defer st.held.Done()
	st.release(weight, isParked)
	left, err := st.delayer.sleep(ctx, v.delay)
	v.setDelayLeft(left)
	st.respond(ctx, m.GetSequence(), &v, err)
}

const parkAfter = 50 * time.Millisecond

// checkOrPark decides m within its timeout. If the stream is more than half full, it parks m after
// parkAfter, or immediately for a sync check. The caller must pass isParked to release.
func (st *stream) checkOrPark(ctx context.Context, m *pb.StreamChecksRequest, weight int64) (v verdict, isParked bool, err error) {
	if timeout := time.Duration(m.GetTimeoutNs()); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	defer st.deciding.Add(-weight)
	if st.deciding.Add(weight) <= st.service.inFlight/2 { // saves the timer
		v, err = st.checkAll(ctx, m.GetChecks())
		return v, false, err
	}
	if slices.ContainsFunc(m.GetChecks(), st.isSync) && st.park(weight) {
		v, err = st.checkAll(ctx, m.GetChecks())
		return v, true, err
	}
	parked := make(chan bool, 1)
	timer := time.AfterFunc(parkAfter, func() { parked <- st.park(weight) })
	v, err = st.checkAll(ctx, m.GetChecks())
	return v, !timer.Stop() && <-parked, err
}

func (st *stream) isSync(m *pb.CheckRequest) bool {
	c, _ := st.service.limits.readCheck(single, m) // checkAll reports the error
	bucket.ApplyDefaults(&c.req)
	return c.req.Durability == bucket.Sync
}

// park moves weight from inFlight to parked, and reports whether there was room.
func (st *stream) park(weight int64) bool {
	if !st.parked.TryAcquire(weight) {
		return false
	}
	st.held.Add(1)
	st.inFlight.Release(weight)
	return true
}

func (st *stream) release(weight int64, isParked bool) {
	if !isParked {
		st.inFlight.Release(weight)
		return
	}
	st.parked.Release(weight)
	st.held.Done()
}

func (st *stream) respond(ctx context.Context, sequence uint64, v *verdict, err error) {
	m := &pb.StreamChecksResponse{Sequence: sequence}
	if err == nil {
		m.Decision = checkAllResponse(v)
	}
	st.send(ctx, m, err)
}

// send passes m to the writer, with err if that is not nil. It blocks while the client does not read.
func (st *stream) send(ctx context.Context, m *pb.StreamChecksResponse, err error) {
	if err != nil {
		failure := status.Convert(st.convertError(ctx, err))
		m.Error = &pb.Error{Code: int32(failure.Code()), Message: failure.Message()}
	}
	st.responses <- m
}

// write sends responses. After an error it keeps draining the channel so that no sender blocks.
func (st *stream) write() (err error) {
	for m := range st.responses {
		if st.batches.Load() {
			st.batchReady(m)
		}
		if err == nil {
			err = st.rpc.Send(m)
		}
	}
	return err
}

// batchReady appends ready responses to m until it has at least MaxChecks decisions.
func (st *stream) batchReady(m *pb.StreamChecksResponse) {
	runtime.Gosched() // lets nearly finished requests join the batch
	for decisions := len(m.GetDecision().GetChecks()); decisions < MaxChecks; {
		select {
		case more, open := <-st.responses:
			if !open {
				return
			}
			m.More = append(m.More, more)
			decisions += max(1, len(more.GetDecision().GetChecks()))
		default:
			return
		}
	}
}
