package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/peerpb"
)

// The bare services show what gRPC costs by itself: they answer each request with the same message, which has the size
// of Noria's answer. They run in their own process, like the services that they are compared with.

// bareCommand is the first argument that makes this program run the bare services.
const bareCommand = "bare"

// A bareAddrs has the addresses of the bare services. The process prints it when they are ready.
type bareAddrs struct {
	Unary  string `json:"unary"`  // noria.v1's Check, with gRPC's default options
	Stream string `json:"stream"` // bidirectional stream of undecoded frames, with the options of transport/peer
}

// serveBare runs the bare services until stdin ends, and prints their addresses to stdout.
func serveBare(stdin io.Reader, stdout io.Writer) error {
	stream, err := newBareStream()
	if err != nil {
		return err
	}
	unary := grpc.NewServer()
	noriapb.RegisterNoriaServer(unary, yes{})
	var (
		addrs   bareAddrs
		serving errgroup.Group
	)
	for s, addr := range map[*grpc.Server]*string{unary: &addrs.Unary, stream: &addrs.Stream} {
		defer s.Stop()
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		*addr = l.Addr().String()
		serving.Go(func() error { return s.Serve(l) })
	}
	if err := json.NewEncoder(stdout).Encode(addrs); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, stdin)
	unary.Stop()
	stream.Stop()
	return errors.Join(err, serving.Wait())
}

// newBareStream returns the server of the bare stream.
func newBareStream() (*grpc.Server, error) {
	answer, err := proto.Marshal(bareAnswerFrame())
	if err != nil {
		return nil, err
	}
	ask, err := proto.Marshal(bareAskFrame())
	if err != nil {
		return nil, err
	}
	s := grpc.NewServer(
		grpc.ForceServerCodecV2(raw{}),
		grpc.StaticStreamWindowSize(peerWindow), grpc.StaticConnWindowSize(peerWindow),
		grpc.ReadBufferSize(peerBuffer), grpc.WriteBufferSize(peerBuffer),
	)
	s.RegisterService(bareService(), &talker{ask: len(ask), answers: bytes.Repeat(answer, bareMost), answer: len(answer)})
	return s, nil
}

// yes allows every request.
type yes struct {
	noriapb.UnimplementedNoriaServer
}

// Check implements noriapb.NoriaServer.
func (yes) Check(context.Context, *noriapb.CheckRequest) (*noriapb.CheckResponse, error) {
	return bareAnswer(), nil
}

// bareAnswer returns an answer of about the same length as Noria's for a key that has been used for a while.
func bareAnswer() *noriapb.CheckResponse {
	return &noriapb.CheckResponse{
		Allowed: true, Remaining: 4900, ResetAfterNs: 72_000_000_000, Source: noriapb.Source_SOURCE_HOLDER, Node: servedName,
	}
}

// bareAnswerFrame returns the answer that one node sends to another.
func bareAnswerFrame() *peerpb.Frame {
	return &peerpb.Frame{Seq: 100_000, Answers: []*peerpb.Answer{{
		Term: 1, Epoch: 0x1234567890abcdef,
		Decisions: []*peerpb.Decision{{Allowed: true, Remaining: 4900, ResetAfterNs: 72_000_000_000}},
	}}}
}

// bareAskFrame returns the request that one node sends to another.
func bareAskFrame() *peerpb.Frame {
	l := ordinary().bucket()
	return &peerpb.Frame{Seq: 100_000, Asks: []*peerpb.Ask{{
		Epoch: 0x1234567890abcdef, WaitNs: 49_999_000,
		Checks: []*peerpb.Check{{
			Partition: 4711, Term: 1, Key: key(4711), Cost: 1,
			Limit: &peerpb.Limit{Tokens: l.Tokens, PerNs: int64(l.Per), Burst: l.Burst},
		}},
	}}}
}

// Options that transport/peer sets on gRPC's server.
const (
	peerWindow = 512 << 10
	peerBuffer = 64 << 10
)

// bareMethod is the full name of the stream.
const bareMethod = "/bare/Talk"

func bareService() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{ServiceName: "bare", HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{bareStream(), {
		StreamName: "Decide", ServerStreams: true, ClientStreams: true,
		Handler: func(t any, s grpc.ServerStream) error { return t.(*talker).decide(s) },
	}}}
}

func bareStream() grpc.StreamDesc {
	return grpc.StreamDesc{
		StreamName: "Talk", ServerStreams: true, ClientStreams: true,
		Handler: func(t any, s grpc.ServerStream) error { return t.(*talker).talk(s) },
	}
}

// A talker answers each message with as many answers as the message has checks.
type talker struct {
	ask     int    // length of a check
	answer  int    // length of an answer
	answers []byte // bareMost answers
}

// bareMost is the largest number of checks in a message.
const bareMost = 4 * manyCallers

// talk answers messages until the stream ends.
func (t *talker) talk(s grpc.ServerStream) error {
	for {
		var in received
		if err := s.RecvMsg(&in); err != nil {
			return err
		}
		n := int(in) / t.ask
		if n > bareMost {
			return fmt.Errorf("%d asks in a message, want at most %d", n, bareMost)
		}
		if err := s.SendMsg(frames(t.answers[:n*t.answer])); err != nil {
			return err
		}
	}
}

// frames is an encoded message.
type frames []byte

// received is the length of a received message. The message itself is dropped without decoding.
type received int

// raw is a codec that sends frames unchanged.
type raw struct{}

// Name implements encoding.CodecV2.
func (raw) Name() string { return "proto" }

// Marshal implements encoding.CodecV2.
func (raw) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(frames)
	if !ok {
		return nil, fmt.Errorf("message is a %T, want frames", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(f)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (raw) Unmarshal(data mem.BufferSlice, v any) error {
	if data.Len() == 0 {
		return io.ErrUnexpectedEOF
	}
	switch in := v.(type) {
	case *received:
		*in = received(data.Len())
	case *frames:
		*in = slices.Grow((*in)[:0], data.Len())[:data.Len()]
		data.CopyTo(*in)
	default:
		return fmt.Errorf("message goes into a %T, want received or frames", v)
	}
	return nil
}
