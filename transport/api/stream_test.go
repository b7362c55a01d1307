package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// Each concurrent request gets exactly one response, in any order.
func TestStream(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, f *fake, client pb.NoriaClient) {
		stream, err := client.StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		const n = 5000
		go func() {
			for i := range n {
				m := &pb.StreamChecksRequest{Sequence: uint64(i), Checks: []*pb.CheckRequest{{Key: "k", Limit: "quota 1000"}}}
				if err := stream.Send(m); err != nil {
					t.Errorf("Send %d: %v", i, err)
					return
				}
			}
			stream.CloseSend()
		}()
		seen, allowed := make(map[uint64]bool), 0
		for {
			m, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if seen[m.GetSequence()] {
				t.Errorf("a second response to %d", m.GetSequence())
			}
			seen[m.GetSequence()] = true
			if m.GetDecision().GetAllowed() {
				allowed++
			}
		}
		if len(seen) != n || allowed != 1000 {
			t.Errorf("%d responses, %d allowed, want %d and 1000", len(seen), allowed, n)
		}
	})
}

func TestStreamErrorsArePerRequest(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, f *fake, client pb.NoriaClient) {
		stream, err := client.StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ok := &pb.CheckRequest{Key: "k", Limit: "1/h"}
		for i, c := range []struct {
			checks []*pb.CheckRequest
			code   codes.Code
			says   string
		}{
			{[]*pb.CheckRequest{ok}, codes.OK, ""},
			{nil, codes.InvalidArgument, "bad request: checks is empty; expected 1 to 1000 checks"},
			{
				[]*pb.CheckRequest{ok, {Key: "x"}},
				codes.InvalidArgument,
				`bad request: checks[1].limit is missing; expected a limit such as "100/s burst 200"`,
			},
			{[]*pb.CheckRequest{{Key: "y", Limit: "1/h"}, ok}, codes.OK, "k"},
		} {
			if err := stream.Send(&pb.StreamChecksRequest{Sequence: uint64(i), Checks: c.checks}); err != nil {
				t.Fatal(err)
			}
			got, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			says := got.GetError().GetMessage() + got.GetDecision().GetDeniedBy()
			if got.GetSequence() != uint64(i) || codes.Code(got.GetError().GetCode()) != c.code || says != c.says ||
				(got.GetDecision() == nil) != (c.code != codes.OK) {
				t.Errorf("request %d: %v, want %v %q", i, got, c.code, c.says)
			}
		}
	})
}

// Batched requests are decided separately. Only batching clients get batched responses.
func TestStreamBatching(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, f *fake, client pb.NoriaClient) {
		stream, err := client.StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		request := func(sequence uint64, limit string, more ...*pb.StreamChecksRequest) *pb.StreamChecksRequest {
			checks := []*pb.CheckRequest{{Key: fmt.Sprint(sequence), Limit: limit}}
			return &pb.StreamChecksRequest{Sequence: sequence, Checks: checks, More: more}
		}
		several := 0
		for round, m := range []*pb.StreamChecksRequest{
			request(1, "quota 1"),
			request(2, "quota 1", request(3, "wrong"), request(4, "quota 1", request(5, "quota 1")), &pb.StreamChecksRequest{Sequence: 6}),
		} {
			if err := stream.Send(m); err != nil {
				t.Fatal(err)
			}
			want := map[uint64]codes.Code{1: codes.OK}
			if round > 0 {
				want = map[uint64]codes.Code{2: codes.OK, 3: codes.InvalidArgument, 4: codes.OK, 5: codes.OK, 6: codes.InvalidArgument}
			}
			for len(want) > 0 {
				got, err := stream.Recv()
				if err != nil {
					t.Fatal(err)
				}
				several += len(got.GetMore())
				for _, one := range append([]*pb.StreamChecksResponse{got}, got.GetMore()...) {
					code, expected := want[one.GetSequence()]
					if !expected || codes.Code(one.GetError().GetCode()) != code || (one.GetDecision() == nil) != (code != codes.OK) {
						t.Errorf("response %v, want one to each of %v", one, want)
					}
					delete(want, one.GetSequence())
				}
			}
			if round == 0 && several > 0 {
				t.Errorf("%d responses came along to a client that sends one request at a time", several)
			}
		}
	})
}

func TestDelayedResponsesDoNotBlockStream(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, f *fake, client pb.NoriaClient) {
		stream, err := client.StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		const n = 2 * MaxChecks
		const limit = "1/s burst 5 queue 50"
		for i := range n {
			if _, err := f.Check(t.Context(),
				bucket.Request{Key: fmt.Sprint(i), Limit: bucket.MustParseLimit(limit), Cost: 5}); err != nil {
				t.Fatal(err)
			}
		}
		start := time.Now()
		for i := range n + 1 { // the turn of all but the last is in 5 s
			m := &pb.CheckRequest{Key: fmt.Sprint(i), Limit: limit, Cost: proto.Int64(5)}
			if err := stream.Send(&pb.StreamChecksRequest{Sequence: uint64(i), Checks: []*pb.CheckRequest{m}}); err != nil {
				t.Fatal(err)
			}
		}
		stream.CloseSend()
		for i := range n + 1 {
			got, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			took, want := time.Since(start), 5*time.Second
			if i == 0 {
				want = 0
			}
			if (got.GetSequence() == n) != (i == 0) || took != want || got.GetDecision().GetDelayNs() != 0 {
				t.Fatalf("response %d is %v after %v, want after %v", i, got, took, want)
			}
		}
		if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("end of the stream: %v, want EOF", err)
		}
	})
}

// slowLimiter takes a second per check and tracks concurrency.
type slowLimiter struct {
	*fake
	current, peak atomic.Int64
}

func (s *slowLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	n := s.current.Add(1)
	defer s.current.Add(-1)
	for {
		most := s.peak.Load()
		if n <= most || s.peak.CompareAndSwap(most, n) {
			break
		}
	}
	time.Sleep(time.Second)
	return s.fake.Check(ctx, r)
}

// A stream processes at most maxInFlight checks, plus maxHeld parked ones.
func TestStreamInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &slowLimiter{fake: newFake(t)}
		conn, _ := serve(t, s, Config{maxInFlight: 1200, maxHeld: 100})
		stream, err := pb.NewNoriaClient(conn).StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		const n = 3000
		go func() {
			for i := range n {
				stream.Send(&pb.StreamChecksRequest{Sequence: uint64(i), Checks: []*pb.CheckRequest{{Key: "k", Limit: "1/s"}}})
			}
			stream.CloseSend()
		}()
		start := time.Now()
		for range n {
			if _, err := stream.Recv(); err != nil {
				t.Fatal(err)
			}
		}
		if got, took := s.peak.Load(), time.Since(start); got != 1300 || took < 3*time.Second || took > 3*time.Second+3*parkAfter {
			t.Errorf("%d in flight at most and done after %v, want 1300 and 3s", got, took)
		}
	})
}

// Sync checks that fill maxInFlight do not delay a plain check behind them.
func TestStreamParksSyncChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &slowLimiter{fake: newFake(t)}
		conn, _ := serve(t, s, Config{maxInFlight: MaxChecks})
		stream, err := pb.NewNoriaClient(conn).StreamChecks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i := range MaxChecks + 1 {
			check := &pb.CheckRequest{Key: "k", Limit: "1/s"}
			if i < MaxChecks {
				check.Durability = pb.Durability_DURABILITY_SYNC
			}
			stream.Send(&pb.StreamChecksRequest{Sequence: uint64(i), Checks: []*pb.CheckRequest{check}})
		}
		time.Sleep(parkAfter / 2)
		if got := s.current.Load(); got != MaxChecks+1 {
			t.Errorf("%d checks have reached the limiter, expected %d", got, MaxChecks+1)
		}
		time.Sleep(2 * time.Second) // for the limiter
	})
}

// Buffering is bounded, and is freed on disconnect.
func TestStreamClientThatNeverReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		conn, _ := serve(t, f, Config{maxHeld: 50})
		ctx, cancel := context.WithCancel(t.Context())
		stream, err := pb.NewNoriaClient(conn).StreamChecks(ctx)
		if err != nil {
			t.Fatal(err)
		}
		var sent atomic.Int64
		go func() {
			for i := range 1_000_000 {
				limit := "1000/s"
				if i%2 == 0 {
					limit = "1/s burst 1 queue 1000000000"
				}
				if stream.Send(&pb.StreamChecksRequest{Checks: []*pb.CheckRequest{{Key: limit, Limit: limit}}}) != nil {
					return
				}
				sent.Add(1)
			}
		}()
		time.Sleep(time.Hour)
		if got := sent.Load(); got > 50_000 {
			t.Errorf("%d requests were taken from a client that reads nothing, want a bound", got)
		}
		cancel() // the bubble waits for all goroutines of the stream
	})
}
