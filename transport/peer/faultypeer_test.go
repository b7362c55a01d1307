package peer

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/peerpb"
)

// Talk is the peer stream. After a hello, its frames carry numbered batches of requests or
// responses.

func TestMalformedResponseClosesStream(t *testing.T) {
	resp := &peerpb.Answer{Decisions: []*peerpb.Decision{{Allowed: true}}}
	malformed := &peerpb.Frame{}
	malformed.ProtoReflect().SetUnknown([]byte{4<<3 | 2, 100, 1})
	for name, frame := range map[string]*peerpb.Frame{
		"other number":       {Seq: 2, Answers: []*peerpb.Answer{resp}},
		"number 0":           {Answers: []*peerpb.Answer{resp}},
		"too many":           {Seq: 1, Answers: []*peerpb.Answer{resp, resp}},
		"no decision":        {Seq: 1, Answers: []*peerpb.Answer{{}}},
		"two decisions":      {Seq: 1, Answers: []*peerpb.Answer{{Decisions: []*peerpb.Decision{{}, {}}}}},
		"unknown status":     {Seq: 1, Answers: []*peerpb.Answer{{Status: 7}}},
		"negative remaining": {Seq: 1, Answers: []*peerpb.Answer{{Decisions: []*peerpb.Decision{{Remaining: -1}}}}},
		"unknown source":     {Seq: 1, Answers: []*peerpb.Answer{{Decisions: []*peerpb.Decision{{Source: 9}}}}},
		"a request":          {Seq: 1, Asks: []*peerpb.Ask{rawRequest("k")}},
		"a hello":            rawHello("b"),
		"no framing":         malformed,
		"large":              {Hello: &peerpb.Hello{Label: strings.Repeat("x", maxMessage)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestPair(t, Config{}, allowAll{})
				f.useFaultyPeer(frame)
				took, err := f.forward(newRequest("k", time.Second))
				if !errors.Is(err, protocol.ErrPeerLost) || took > 0 {
					t.Errorf("Send: %v after %v, want ErrPeerLost immediately", err, took)
				}
			})
		})
	}
}

func TestDuplicateResponseClosesStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		resp := &peerpb.Answer{Decisions: []*peerpb.Decision{{Allowed: true}}}
		good := &peerpb.Frame{Seq: 1, Answers: []*peerpb.Answer{resp}}
		f.useFaultyPeer(good, good)
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Errorf("Send: %v", err)
		}
		synctest.Wait()
		if got := f.a.Stats().Opened; got != 2 {
			t.Errorf("%d streams were opened, want a second one", got)
		}
	})
}

// useFaultyPeer replaces b with a peer that always responds with frames.
func (f *testPair) useFaultyPeer(frames ...*peerpb.Frame) {
	f.kill()
	s := grpc.NewServer(grpc.MaxSendMsgSize(maxMessage * 2))
	peerpb.RegisterPeerServer(s, faultyPeer{frames: frames})
	go s.Serve(f.net.listen("b", 1<<16))
	f.t.Cleanup(s.Stop)
}

type faultyPeer struct {
	peerpb.UnimplementedPeerServer
	frames []*peerpb.Frame
}

func (e faultyPeer) Talk(s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	s.Recv()
	s.Send(rawHello("b"))
	for {
		if _, err := s.Recv(); err != nil {
			return nil //nolint:nilerr // the test does not depend on how the other side ends
		}
		for _, f := range e.frames {
			s.Send(f)
		}
	}
}

func TestServerWithoutPeerServiceIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.kill()
		s := grpc.NewServer()
		go s.Serve(f.net.listen("b", 1<<16))
		defer s.Stop()
		if _, err := f.forward(newRequest("k", time.Second)); !errors.Is(err, protocol.ErrPeerRefused) {
			t.Errorf("Send: %v, want ErrPeerRefused", err)
		}
	})
}

func TestPeerErrorLogIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		n := newNetwork()
		tr := mustNew(t, Config{Listener: n.listen("b", 1<<16), Logger: slog.New(slog.NewJSONHandler(&log, nil))})
		serve(t, tr, "b", allowAll{})
		f := &testPair{t: t, net: n}
		conn := f.rawConn()
		for range 100 {
			s, err := peerpb.NewPeerClient(conn).Talk(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			sendFrames(t, s, &peerpb.Frame{})
			time.Sleep(10 * time.Millisecond)
		}
		conn.Close()
		tr.Close()
		if lines := strings.Count(log.String(), "\n"); lines < 1 || lines > 2 ||
			!strings.Contains(log.String(), "first frame has no hello") {
			t.Errorf("100 bad streams in 1s wrote %d lines, want 1 or 2:\n%s", lines, &log)
		}
	})
}
