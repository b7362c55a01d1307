package peer

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/peerpb"
)

const requiredFieldText = "field 1000: unknown required field"

func withField[M proto.Message](m M, number protowire.Number) M {
	m.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), "new"))
	return m
}

func TestUnknownRequestFieldIsSkippedUnlessRequired(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, _ *testPair, s rawStream) {
		s.Send(rawHello("x"))
		s.Recv()
		seq := uint64(1)
		for name, part := range map[string]func(*peerpb.Ask) proto.Message{
			"ask":   func(a *peerpb.Ask) proto.Message { return a },
			"check": func(a *peerpb.Ask) proto.Message { return a.Checks[0] },
			"limit": func(a *peerpb.Ask) proto.Message { return a.Checks[0].Limit },
		} {
			required, ignorable := rawRequest("k"), rawRequest("k")
			withField(part(required), 1000)
			withField(part(ignorable), 999)
			s.Send(&peerpb.Frame{Seq: seq, Asks: []*peerpb.Ask{required, ignorable}})
			seq += 2
			got, err := s.Recv()
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if a := got.Answers[0]; a.Status != peerpb.Status_STATUS_INVALID || !strings.Contains(a.Reason, requiredFieldText) {
				t.Errorf("a required field in the %s gets %v, want a rejection", name, a)
			}
			if a := got.Answers[1]; len(a.Decisions) != 1 || !a.Decisions[0].Allowed {
				t.Errorf("an ignorable field in the %s gets %v, want the request allowed", name, a)
			}
			var r responder
			if err := r.decode([][]byte{mustMarshal(t, required)}); err != nil || len(r.requests) > 0 {
				t.Errorf("with a required field in the %s, the handler gets %d requests (%v), want none", name, len(r.requests), err)
			}
		}
	})
}

func mustMarshal(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestUnknownResponseFieldIsSkippedUnlessRequired(t *testing.T) {
	for number, want := range map[protowire.Number]error{999: nil, 1000: protocol.ErrInvalidRequest} {
		for op, response := range map[protocol.Op]*peerpb.Answer{
			protocol.OpReset:  withField(&peerpb.Answer{}, number),
			protocol.OpTake:   {Decisions: []*peerpb.Decision{withField(&peerpb.Decision{}, number)}},
			protocol.OpSettle: {Settled: []*peerpb.Settled{withField(&peerpb.Settled{}, number)}},
		} {
			synctest.Test(t, func(t *testing.T) {
				f := newTestPair(t, Config{}, allowAll{})
				f.useFaultyPeer(&peerpb.Frame{Seq: 1, Answers: []*peerpb.Answer{response}})
				req := newRequest("k", time.Second)
				req.Op = op
				_, err := f.forward(req)
				if !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), requiredFieldText) || req.Unsent {
					t.Errorf("%v with field %d: %v (unsent: %t), want %v", op, number, err, req.Unsent, want)
				}
				synctest.Wait()
				if got := f.a.Stats().Opened; got != 1 {
					t.Errorf("%v with field %d: %d streams were opened, want the first one to stay", op, number, got)
				}
			})
		}
	}
}

// d8c31b6a sends an undecided decision without the degraded flag.
func TestUndecidedImpliesDegraded(t *testing.T) {
	for _, sent := range []*peerpb.Decision{{Undecided: true}, {Undecided: true, Degraded: true}} {
		var c protocol.Check
		if err := decodeDecision(mustMarshal(t, sent), &c.Decision, "b"); err != nil || !c.Decision.Undecided || !c.Decision.Degraded {
			t.Errorf("%v is read as %+v, %v, want it undecided and degraded", sent, c.Decision, err)
		}
	}
}
