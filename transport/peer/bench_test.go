package peer

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/cputime"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// These benchmarks measure the round trip of a peer request and its response.

// benchHandler allows everything.
type benchHandler struct{}

func (benchHandler) Hello(protocol.Hello) error { return nil }

func (benchHandler) Handle(_ ring.Member, reqs []protocol.Request) {
	for i := range reqs {
		reqs[i].Response = protocol.Response{Holder: "b", Term: 3, Epoch: reqs[i].Epoch}
		for j := range reqs[i].Checks {
			reqs[i].Checks[j].Decision = bucket.Decision{Allowed: true, Remaining: 99, ResetAfter: 10 * time.Millisecond}
		}
	}
}

func benchRequest(i int) *protocol.Request {
	req := protocol.NewRequest()
	req.Epoch, req.Wait = 0x1234567890abcdef, time.Second
	req.Checks = []protocol.Check{{
		Partition: 4711, Term: 3,
		Request: bucket.Request{
			Key: fmt.Sprintf("tenant/user:%06d", i), Cost: 1,
			Limit: bucket.Limit{Tokens: 100, Per: time.Second, Burst: 200},
		},
	}}
	return req
}

func tcpPeer(b *testing.B) (protocol.Peer, *Transport) {
	var ts [2]*Transport
	var addrs [2]string
	for i, id := range []ring.Member{"a", "b"} {
		t, err := New(Config{Listen: "127.0.0.1:0"})
		if err != nil {
			b.Fatal(err)
		}
		if addrs[i], err = t.Listen(); err != nil {
			b.Fatal(err)
		}
		go t.Serve(context.Background(), protocol.Hello{Protocol: protocolVersion, ID: id}, benchHandler{})
		b.Cleanup(func() { t.Close() })
		ts[i] = t
	}
	return ts[0].Peer("b", addrs[1]), ts[0]
}

func forwardAndWait(b *testing.B, p protocol.Peer, req *protocol.Request) {
	p.Send(req)
	<-req.Finished()
	if req.Err != nil {
		b.Fatal(req.Err)
	}
}

// runCallers spreads b.N calls over n goroutines and reports CPU time per call.
func runCallers(b *testing.B, n int, f func(caller int) func()) {
	b.ReportAllocs()
	var wg sync.WaitGroup
	start := cputime.Used()
	b.ResetTimer()
	for i := range n {
		times := b.N / n
		if i < b.N%n {
			times++
		}
		g := f(i)
		wg.Go(func() {
			for range times {
				g()
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(cputime.Used()-start)/float64(b.N)/1000, "cpu-us/op")
}

func BenchmarkPeer(b *testing.B) {
	for _, n := range []int{1, 64, 256} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			p, t := tcpPeer(b)
			forwardAndWait(b, p, benchRequest(0))
			before := t.Stats()
			runCallers(b, n, func(i int) func() {
				req := benchRequest(i)
				return func() { forwardAndWait(b, p, req) }
			})
			s := t.Stats()
			b.ReportMetric(float64(s.Requests-before.Requests)/float64(s.Batches-before.Batches), "asks/batch")
		})
	}
}

func unaryConn(b *testing.B) *grpc.ClientConn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := grpc.NewServer()
	s.RegisterService(&unaryDesc, nil)
	go s.Serve(l)
	b.Cleanup(s.Stop)
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	return conn
}

var unaryDesc = grpc.ServiceDesc{
	ServiceName: "bare", HandlerType: (*any)(nil),
	Methods: []grpc.MethodDesc{{
		MethodName: "One",
		Handler: func(_ any, _ context.Context, dec func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			var f peerpb.Frame
			if err := dec(&f); err != nil {
				return nil, err
			}
			return responseProto(&f), nil
		},
	}},
}

func responseProto(f *peerpb.Frame) *peerpb.Frame {
	out := &peerpb.Frame{Seq: f.Seq}
	for _, a := range f.Asks {
		out.Answers = append(out.Answers, &peerpb.Answer{
			Term: 3, Epoch: a.Epoch,
			Decisions: []*peerpb.Decision{{Allowed: true, Remaining: 99, ResetAfterNs: int64(10 * time.Millisecond)}},
		})
	}
	return out
}

func requestProto(i int) *peerpb.Frame {
	return &peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{{
		Epoch: 0x1234567890abcdef, WaitNs: int64(time.Second),
		Checks: []*peerpb.Check{{
			Partition: 4711, Term: 3, Key: fmt.Sprintf("tenant/user:%06d", i), Cost: 1,
			Limit: &peerpb.Limit{Tokens: 100, PerNs: int64(time.Second), Burst: 200},
		}},
	}}}
}

// BenchmarkUnary measures the same check as a unary call with the generated code.
func BenchmarkUnary(b *testing.B) {
	for _, n := range []int{1, 64} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			conn := unaryConn(b)
			runCallers(b, n, func(i int) func() {
				in := requestProto(i)
				return func() {
					var out peerpb.Frame
					if err := conn.Invoke(context.Background(), "/bare/One", in, &out); err != nil {
						b.Fatal(err)
					}
				}
			})
		})
	}
}

// BenchmarkCodec compares the handwritten and generated codecs, excluding the struct conversions
// that the latter needs.
func BenchmarkCodec(b *testing.B) {
	b.Run("hand", func(b *testing.B) {
		b.ReportAllocs()
		r := responder{me: &identity{self: protocol.Hello{ID: "b"}, handler: benchHandler{}}}
		var reqs []*protocol.Request
		for i := range 64 {
			reqs = append(reqs, benchRequest(i))
		}
		var in, out []byte
		var f frame
		for b.Loop() {
			in = appendSeq(in[:0], 1)
			for _, req := range reqs {
				in = appendRequest(in, req, req.Wait)
			}
			r.next = 1
			if err := r.handle(in); err != nil {
				b.Fatal(err)
			}
			out = r.encode(out[:0])
			if err := f.split(out); err != nil {
				b.Fatal(err)
			}
			for i, req := range reqs {
				if err := decodeResponse(f.responses[i], req, "b"); err != nil {
					b.Fatal(err)
				}
			}
		}
	})
	b.Run("generated", func(b *testing.B) {
		b.ReportAllocs()
		frame := &peerpb.Frame{Seq: 1}
		for i := range 64 {
			frame.Asks = append(frame.Asks, requestProto(i).Asks...)
		}
		var in, out []byte
		for b.Loop() {
			var asks, answers peerpb.Frame
			in, _ = proto.MarshalOptions{}.MarshalAppend(in[:0], frame)
			if err := proto.Unmarshal(in, &asks); err != nil {
				b.Fatal(err)
			}
			out, _ = proto.MarshalOptions{}.MarshalAppend(out[:0], responseProto(&asks))
			if err := proto.Unmarshal(out, &answers); err != nil {
				b.Fatal(err)
			}
		}
	})
}
