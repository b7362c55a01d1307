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

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/bearer"
	pb "github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/shed"
)

// A stream is one call of StreamChecks. One goroutine reads requests, one decides on each request, and one writes the
// answers as they come.
//
// A check is "in flight" while the server decides on it. When there are too many, the server stops reading, and gRPC's flow
// control slows the client down. An answer that is delayed until its turn is not in flight, so it does not block other requests.
// Neither is a sync check, or one that waits for a silent holder, while the stream is crowded.
type stream struct {
	*service
	rpc      pb.Noria_StreamChecksServer
	inFlight *semaphore.Weighted
	deciding atomic.Int64   // checks that are at the limiter
	held     sync.WaitGroup // delayed answers and parked checks; grows only while their request is in flight
	answers  chan *pb.StreamChecksResponse
	batches  atomic.Bool // the client sends several requests in a message, so it accepts several answers in one
}

// RestUndecided is a trailer of a stream that ends because the server stops or the client's token was removed. It
// means that requests without an answer were not decided on.
const RestUndecided = "noria-rest-undecided"

// StreamChecks implements pb.NoriaServer.
func (s *service) StreamChecks(rpc pb.Noria_StreamChecksServer) error {
	st := &stream{
		service:  s,
		rpc:      rpc,
		inFlight: semaphore.NewWeighted(s.inFlight),
		answers:  make(chan *pb.StreamChecksResponse, 64),
	}
	written := make(chan error, 1)
	go func() { written <- st.write() }()
	early, err := st.serve(rpc.Context())
	close(st.answers)
	werr := <-written
	if early && werr == nil {
		rpc.SetTrailer(metadata.Pairs(RestUndecided, "1"))
	}
	if err == nil {
		err = werr
	}
	return err
}

// serve reads requests until the client has no more, the call ends, the client's token is removed or the server
// stops. It returns when all requests that were read are answered. The result early reports whether the client may have sent
// more than was read.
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
	// Once the whole semaphore is acquired, no request is in flight, none can start, and no further answer can be delayed.
	if acquired := st.inFlight.Acquire(context.WithoutCancel(ctx), st.service.inFlight); acquired != nil {
		return false, transport.GRPC(fmt.Errorf("%w: %w", cluster.ErrClosed, acquired)) // impossible: the context never ends
	}
	st.held.Wait()
	return early, err
}

// read receives requests and starts to decide on each. It returns nil when the client has no more.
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
			return transport.GRPC(err)
		}
	}
}

// start starts to decide on m and on the further requests in m.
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

// growStack gives a new goroutine the stack that a forwarded check needs. The runtime copies a stack to grow it, which costs
// little while the stack is empty. In the middle of a check it took an eighth of the check's processor time.
//
//go:noinline
func growStack(i int64) byte {
	var frame [5 << 10]byte
	return frame[i] // i is at most MaxChecks; it only keeps the compiler from dropping the frame
}

// decide answers m, and releases the weight that m holds in the semaphore inFlight.
func (st *stream) decide(ctx context.Context, m *pb.StreamChecksRequest, weight int64) {
	if !st.gate.Wait(ctx, shed.GRPC, shed.Check) {
		st.answer(ctx, m.GetSequence(), nil, transport.ErrOverloaded)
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
		st.answer(ctx, m.GetSequence(), &v, err)
		st.leave(weight, isParked)
		return
	}
	defer st.delayer.release() // only once the client has taken the answer, or delayed answers could pile up without a bound
	st.held.Add(1)
	defer st.held.Done()
	st.leave(weight, isParked)
	left, err := st.delayer.sleep(ctx, v.delay)
	v.setDelayLeft(left)
	st.answer(ctx, m.GetSequence(), &v, err)
}

// parkAfter is the time after which a check of a crowded stream makes room for others.
const parkAfter = 50 * time.Millisecond

// checkOrPark decides on m within its timeout. If that takes long while half of the stream's room is taken, it moves the weight
// of m from inFlight to the server's semaphore parked. A sync check moves immediately. The caller must pass isParked to leave.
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
	if slices.ContainsFunc(m.GetChecks(), isSync) && st.park(weight) {
		v, err = st.checkAll(ctx, m.GetChecks())
		return v, true, err
	}
	parked := make(chan bool, 1)
	timer := time.AfterFunc(parkAfter, func() { parked <- st.park(weight) })
	v, err = st.checkAll(ctx, m.GetChecks())
	return v, !timer.Stop() && <-parked, err
}

func isSync(c *pb.CheckRequest) bool { return c.GetDurability() == pb.Durability_DURABILITY_SYNC }

// park moves weight from inFlight to parked, and reports whether there was room.
func (st *stream) park(weight int64) bool {
	if !st.parked.TryAcquire(weight) {
		return false
	}
	st.held.Add(1)
	st.inFlight.Release(weight)
	return true
}

// leave releases the weight of a request.
func (st *stream) leave(weight int64, isParked bool) {
	if !isParked {
		st.inFlight.Release(weight)
		return
	}
	st.parked.Release(weight)
	st.held.Done()
}

// answer sends the answer to checks.
func (st *stream) answer(ctx context.Context, sequence uint64, v *verdict, err error) {
	m := &pb.StreamChecksResponse{Sequence: sequence}
	if err == nil {
		m.Decision = checkAllResponse(v)
	}
	st.send(ctx, m, err)
}

// send passes m to the writer, with err if that is not nil. It blocks while the client does not read.
func (st *stream) send(ctx context.Context, m *pb.StreamChecksResponse, err error) {
	if err != nil {
		told := status.Convert(st.convertError(ctx, err))
		m.Error = &pb.Error{Code: int32(told.Code()), Message: told.Message()}
	}
	st.answers <- m
}

// write sends answers until there are no more. After an error the call is over, but write goes on receiving answers,
// so that no sender blocks.
func (st *stream) write() (err error) {
	for m := range st.answers {
		if st.batches.Load() {
			st.addReadyAnswers(m)
		}
		if err == nil {
			err = st.rpc.Send(m)
		}
	}
	return err
}

// addReadyAnswers appends to m the other answers that are ready. It stops once m has MaxChecks decisions or more.
func (st *stream) addReadyAnswers(m *pb.StreamChecksResponse) {
	runtime.Gosched() // lets goroutines that are about to answer do so first
	for decisions := len(m.GetDecision().GetChecks()); decisions < MaxChecks; {
		select {
		case more, open := <-st.answers:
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
