package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/transport/peerpb"
)

func TestGeneratedClientInteroperates(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, _ *testPair, s rawStream) {
		s.Send(rawHello("x"))
		got, err := s.Recv()
		if diff := cmp.Diff(got, rawHello("b"), protocmp.Transform()); err != nil || diff != "" {
			t.Fatalf("hello: %v (-got +want):\n%s", err, diff)
		}
		for _, seq := range []uint64{1, 3} {
			s.Send(&peerpb.Frame{Seq: seq, Asks: []*peerpb.Ask{rawRequest("k"), rawRequest("l")}})
			got, err = s.Recv()
			resp := &peerpb.Answer{Term: 1, Decisions: []*peerpb.Decision{{Allowed: true, Remaining: 1}}}
			want := &peerpb.Frame{Seq: seq, Answers: []*peerpb.Answer{resp, resp}}
			if diff := cmp.Diff(got, want, protocmp.Transform()); err != nil || diff != "" {
				t.Errorf("response: %v (-got +want):\n%s", err, diff)
			}
		}
	})
}

func TestInvalidRequestFailsAlone(t *testing.T) {
	for reason, spoil := range map[string]func(*peerpb.Ask){
		"it has no checks":                                func(a *peerpb.Ask) { a.Checks = nil },
		"it has more than 1000 checks":                    func(a *peerpb.Ask) { a.Checks = make([]*peerpb.Check, 1001) },
		"op is 16, which is unknown":                      func(a *peerpb.Ask) { a.Op = 16 },
		"rest, back or lease is negative":                 func(a *peerpb.Ask) { a.Rest = -1 },
		"it tells and has 1 checks: expected none":        func(a *peerpb.Ask) { a.Op, a.Body = 3, []byte("b") },
		"its body has 0 bytes: expected 1 to 262144":      func(a *peerpb.Ask) { a.Op, a.Checks = 3, nil },
		"its body has 1 bytes: expected none with checks": func(a *peerpb.Ask) { a.Body = []byte("b") },
		"its body has 262145 bytes: expected 1 to 262144": func(a *peerpb.Ask) {
			a.Op, a.Checks, a.Body = 3, nil, make([]byte, 262145)
		},
		"op is 4294967295, which is unknown":          func(a *peerpb.Ask) { a.Op = -1 },
		"hop is 256: expected 0 to 255":               func(a *peerpb.Ask) { a.Hop = 256 },
		"wait is not positive":                        func(a *peerpb.Ask) { a.WaitNs = -1 },
		"holder: expected at most 128 bytes of UTF-8": func(a *peerpb.Ask) { a.Holder = strings.Repeat("h", 129) },
		"a key is empty":                              func(a *peerpb.Ask) { a.Checks[0].Key = "" },
		"check 0: key has 513 bytes: expected at most 512": func(a *peerpb.Ask) {
			a.Checks[0].Key = strings.Repeat("k", 513)
		},
		"check 0: id: expected at most 64 bytes of UTF-8":              func(a *peerpb.Ask) { a.Checks[0].Id = strings.Repeat("i", 65) },
		"check 0: partition is 65536: expected at most 65535":          func(a *peerpb.Ask) { a.Checks[0].Partition = 65536 },
		"check 0: cost is -1 tokens: expected 0 to 100000000000000000": func(a *peerpb.Ask) { a.Checks[0].Cost = -1 },
		"check 0: on_lost is 9, which is unknown":                      func(a *peerpb.Ask) { a.Checks[0].OnLost = 9 },
		"check 0: durability is 9, which is unknown":                   func(a *peerpb.Ask) { a.Checks[0].Durability = 9 },
		"check 0: cold_start is 9, which is unknown":                   func(a *peerpb.Ask) { a.Checks[0].ColdStart = 9 },
		"check 0: limit: window is 10, which is unknown":               func(a *peerpb.Ask) { a.Checks[0].Limit.Window = 10 },
		"check 0: limit: window is 8, which is unknown":                func(a *peerpb.Ask) { a.Checks[0].Limit.Window = 8 },
		"check 0: outcome is 3, which is unknown":                      func(a *peerpb.Ask) { a.Checks[0].Outcome = 3 },
		"check 0: outcome is 258, which is unknown":                    func(a *peerpb.Ask) { a.Checks[0].Outcome = 258 },
		"check 0: block_for is negative":                               func(a *peerpb.Ask) { a.Checks[0].BlockForNs = -1 },
		"check 0: zone: expected at most 64 bytes of UTF-8": func(a *peerpb.Ask) {
			a.Checks[0].Limit.Zone = strings.Repeat("z", 65)
		},
	} {
		withRawStream(t, allowAll{}, func(t *testing.T, _ *testPair, s rawStream) {
			bad := rawRequest("k")
			spoil(bad)
			s.Send(rawHello("x"))
			s.Recv()
			s.Send(&peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{rawRequest("k"), bad, rawRequest("k")}})
			got, err := s.Recv()
			if err != nil {
				t.Fatalf("%s: %v", reason, err)
			}
			good := &peerpb.Answer{Term: 1, Decisions: []*peerpb.Decision{{Allowed: true, Remaining: 1}}}
			want := []*peerpb.Answer{good, {Status: peerpb.Status_STATUS_INVALID, Reason: reason, Flaw: 1}, good}
			if diff := cmp.Diff(got.Answers, want, protocmp.Transform()); diff != "" {
				t.Errorf("responses (-got +want):\n%s", diff)
			}
		})
	}
}

func TestKeylessRefund(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, _ *testPair, s rawStream) {
		s.Send(rawHello("x"))
		s.Recv()
		s.Send(&peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{{Op: peerpb.Op_OP_REFUND, WaitNs: 1, Checks: []*peerpb.Check{{}}}}})
		got, err := s.Recv()
		if err != nil || got.Answers[0].Status != peerpb.Status_STATUS_DECIDED {
			t.Errorf("response: %v, %v, want it decided", got, err)
		}
	})
}

func TestProtocolViolationEndsStream(t *testing.T) {
	hello, req := rawHello("x"), &peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{rawRequest("k")}}
	long := rawHello("x")
	long.Hello.Id = strings.Repeat("x", 129)
	large := rawHello("x")
	large.Hello.Label = strings.Repeat("x", maxMessage)
	malformed := &peerpb.Frame{}
	malformed.ProtoReflect().SetUnknown([]byte{3<<3 | 2, 100, 1})
	many := &peerpb.Frame{Seq: 1}
	for range maxItems + 1 {
		many.Asks = append(many.Asks, &peerpb.Ask{})
	}
	full := rawRequest("k")
	for range protocol.MaxChecks - 1 {
		full.Checks = append(full.Checks, full.Checks[0])
	}
	dense := &peerpb.Frame{Seq: 1}
	for range maxItems/protocol.MaxChecks + 1 {
		dense.Asks = append(dense.Asks, full)
	}
	for name, test := range map[string]struct {
		frames []*peerpb.Frame
		want   codes.Code
		say    string
	}{
		"no hello":          {[]*peerpb.Frame{req}, codes.InvalidArgument, "first frame has no hello"},
		"empty frame first": {[]*peerpb.Frame{{}}, codes.InvalidArgument, "first frame has no hello"},
		"hello and request": {[]*peerpb.Frame{{Hello: hello.Hello, Asks: req.Asks}}, codes.InvalidArgument, "more than a hello"},
		"nameless hello":    {[]*peerpb.Frame{{Hello: &peerpb.Hello{}}}, codes.InvalidArgument, "has no id"},
		"long name":         {[]*peerpb.Frame{long}, codes.InvalidArgument, "at most 128"},
		"second hello":      {[]*peerpb.Frame{hello, hello}, codes.InvalidArgument, "second hello"},
		"answers": {
			[]*peerpb.Frame{hello, {Answers: []*peerpb.Answer{{}}}}, codes.InvalidArgument, "unexpected responses from the requesting side",
		},
		"wrong number":      {[]*peerpb.Frame{hello, req, req}, codes.InvalidArgument, "number is 1: expected 2"},
		"no framing":        {[]*peerpb.Frame{hello, malformed}, codes.InvalidArgument, "not a frame"},
		"too many requests": {[]*peerpb.Frame{hello, many}, codes.ResourceExhausted, "more than 4096"},
		"too many checks":   {[]*peerpb.Frame{hello, dense}, codes.ResourceExhausted, "more than 4096"},
		"too large":         {[]*peerpb.Frame{large}, codes.ResourceExhausted, "larger than max"},
	} {
		t.Run(name, func(t *testing.T) {
			withRawStream(t, allowAll{}, func(t *testing.T, f *testPair, s rawStream) {
				err := sendFrames(t, s, test.frames...)
				if status.Code(err) != test.want || !strings.Contains(err.Error(), test.say) {
					t.Errorf("the stream ended with %v, want %v and %q", err, test.want, test.say)
				}
				synctest.Wait()
				if name == "too large" && f.b.Stats().Refused != 1 {
					t.Errorf("%d rejections were counted, want 1", f.b.Stats().Refused)
				}
			})
		})
	}
}

func TestIncompatibleHelloIsRejected(t *testing.T) {
	h := handler{hello: func(h protocol.Hello) error {
		if h.ID == "x" {
			return errors.New("x is of another cluster")
		}
		return nil
	}}
	withRawStream(t, h, func(t *testing.T, f *testPair, s rawStream) {
		err := sendFrames(t, s, rawHello("x"))
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "x is of another cluster") {
			t.Errorf("the stream ended with %v, want FailedPrecondition and the reason", err)
		}
		if got := f.b.Stats().Refused; got != 1 {
			t.Errorf("%d rejections were counted, want 1", got)
		}
	})
}

func TestDisjointProtocolVersionsAreRejected(t *testing.T) {
	for name, test := range map[string]struct {
		says protocol.Hello
		want string
	}{
		"too old": {protocol.Hello{Protocol: protocolVersion - 1}, fmt.Sprintf("uses protocol %d, ", protocolVersion-1)},
		"too new": {
			protocol.Hello{Protocol: newestVersion + 1, Newest: newestVersion + 2},
			fmt.Sprintf("uses protocol %d to %d, ", newestVersion+1, newestVersion+2),
		},
		"newer than known": {protocol.Hello{Protocol: 1<<32 - 1, Newest: 1<<32 - 1}, "uses protocol 4294967295, "},
	} {
		for _, outbound := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/outbound %v", name, outbound), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newTestPair(t, Config{}, allowAll{})
					var logs logBuffer
					tr := mustNew(t, Config{
						Listener: f.net.listen("c", 1<<16), Dialer: f.net.dial, Logger: slog.New(slog.NewTextHandler(&logs, nil)),
					})
					defer tr.Close()
					node, err := cluster.New(cluster.Config{Name: "c", Label: "test", Transport: tr})
					if err != nil {
						t.Fatal(err)
					}
					mine := protocol.Hello{
						Protocol: protocolVersion, Newest: newestVersion, Label: "test", Ring: node.Status().Ring, ID: "c", Boot: 1,
					}
					serveAs(t, tr, mine, handler{hello: node.Hello})
					x := mustNew(t, Config{Listener: f.net.listen("x", 1<<16), Dialer: f.net.dial})
					defer x.Close()
					theirs := mine
					theirs.ID, theirs.Protocol, theirs.Newest = "x", test.says.Protocol, test.says.Newest
					serveAs(t, x, theirs, allowAll{})
					synctest.Wait()
					peer := x.Peer("c", "c")
					if outbound {
						peer = tr.Peer("x", "x")
					}
					req := newRequest("k", time.Second)
					peer.Send(req)
					<-req.Finished()
					if want := "x " + test.want + "c uses 9 to 10"; !errors.Is(req.Err, protocol.ErrPeerRefused) ||
						!strings.Contains(req.Err.Error(), want) {
						t.Errorf("the request ended with %v, want %q", req.Err, want)
					}
					if !outbound && (tr.Stats().Refused == 0 || !strings.Contains(logs.String(), test.want)) {
						t.Errorf("%d rejections are counted, and the log is %q", tr.Stats().Refused, &logs)
					}
					if _, err := f.forward(newRequest("k", time.Second)); err != nil {
						t.Errorf("two compatible nodes: %v", err)
					}
				})
			})
		}
	}
}

func TestSilentStreamIsClosed(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, _ *testPair, s rawStream) {
		start := time.Now()
		err := sendFrames(t, s)
		if took := time.Since(start); status.Code(err) != codes.DeadlineExceeded || took != helloTimeout {
			t.Errorf("the stream ended with %v after %v, want DeadlineExceeded after %v", err, took, helloTimeout)
		}
	})
}

func TestNonGRPCConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		for _, hi := range []string{"", "GET / HTTP/1.1\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + strings.Repeat("\xff", 100)} {
			conn, err := f.net.dial(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			if _, err := io.WriteString(conn, hi); err != nil {
				t.Errorf("write: %v", err)
			}
			io.Copy(io.Discard, conn)
			if took := time.Since(start); took > helloTimeout {
				t.Errorf("a connection that sent %.20q was closed after %v, want at most %v", hi, took, helloTimeout)
			}
			conn.Close()
		}
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Errorf("Send: %v", err)
		}
	})
}

func TestBackpressureOnClientThatNeverReads(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, f *testPair, s rawStream) {
		s.Send(rawHello("x"))
		s.Recv()
		sent := make(chan int, 1)
		go func() {
			frame := &peerpb.Frame{Seq: 1}
			for range 1000 {
				frame.Asks = append(frame.Asks, rawRequest("k"))
			}
			n := 0
			for ; n < 10000 && s.Send(frame) == nil; n++ {
				frame.Seq += uint64(len(frame.Asks))
			}
			sent <- n
		}()
		time.Sleep(time.Minute)
		if got := f.b.Stats().BatchesServed; got > 1000 {
			t.Errorf("%d batches of a client that reads no responses were served, want few", got)
		}
		f.host.closeConns()
		if n := <-sent; n == 10000 {
			t.Error("everything was sent although nothing was read")
		}
	})
}

func TestConnectionAndStreamLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		tr := mustNew(t, Config{Listener: n.listen("b", 1<<16), MaxConns: 2, MaxStreams: 3})
		defer tr.Close()
		serve(t, tr, "b", allowAll{})
		f := &testPair{t: t, net: n}
		c1, c2 := f.rawConn(), f.rawConn()
		for i, test := range []struct {
			conn *grpc.ClientConn
			want codes.Code
		}{{c1, codes.OK}, {c1, codes.OK}, {c2, codes.OK}, {c2, codes.ResourceExhausted}, {f.rawConn(), codes.Unavailable}} {
			if got := status.Code(openStream(t, test.conn)); got != test.want {
				t.Errorf("stream %d: %v, want %v", i, got, test.want)
			}
		}
		c1.Close()
		synctest.Wait()
		if err := openStream(t, f.rawConn()); err != nil {
			t.Errorf("stream once others ended: %v", err)
		}
		if s := tr.Stats(); s.Streams != 2 || s.Refused < 2 {
			t.Errorf("Stats: %d streams, %d rejected, want 2 and at least 2", s.Streams, s.Refused)
		}
	})
}

func openStream(t *testing.T, conn *grpc.ClientConn) error {
	s, err := peerpb.NewPeerClient(conn).Talk(t.Context())
	if err != nil {
		return err
	}
	s.Send(rawHello("x"))
	_, err = s.Recv()
	return err
}

// Handshake returns the hello of the node at an address, without accepting it as a peer.
func TestGreet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{hello: func(protocol.Hello) error { return errors.New("no") }})
		got, err := f.a.Handshake(t.Context(), "b")
		if diff := cmp.Diff(got, helloOf("b")); err != nil || diff != "" {
			t.Errorf("Greet: %v (-got +want):\n%s", err, diff)
		}
		if _, err := f.a.Handshake(t.Context(), "nobody"); err == nil || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("Greet of nobody: %v, want connection refused", err)
		}
		f.host.setBlackholed(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if _, err := f.a.Handshake(ctx, "b"); err == nil || time.Since(start) != time.Second {
			t.Errorf("Greet of a blackholed address: %v after %v, want an error after 1s", err, time.Since(start))
		}
	})
}

func TestServeWaitsForStreamsOnCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork()
		tr := mustNew(t, Config{Listener: n.listen("b", 1<<16)})
		defer tr.Close()
		if _, err := tr.Listen(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- tr.Serve(ctx, helloOf("b"), allowAll{}) }()
		f := &testPair{t: t, net: n}
		conn := f.rawConn()
		if err := openStream(t, conn); err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Serve: %v, want nil", err)
		}
		if got := tr.Stats().Streams; got != 0 {
			t.Errorf("%d streams are open after Serve, want none", got)
		}
		if _, err := n.dial(t.Context(), "b"); err == nil {
			t.Error("the listener is open after Serve")
		}
		conn.Close()
	})
}

func TestSilentClientsDoNotDelayClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			conn, err := f.net.dial(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		synctest.Wait()
		start := time.Now()
		f.b.Close()
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("Close took %v", took)
		}
	})
}
