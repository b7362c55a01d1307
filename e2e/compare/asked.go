package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/transport/noriapb"
)

// A bareProcess is a process that runs the bare services.
type bareProcess struct {
	*process
	addrs bareAddrs
}

// startBare starts this program as a bareProcess.
func startBare(ctx context.Context) (*bareProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p, err := startProcess(self, bareCommand)
	if err != nil {
		return nil, err
	}
	b := &bareProcess{process: p}
	line, err := p.find(ctx, "unary")
	if err == nil {
		err = json.Unmarshal([]byte(line), &b.addrs)
	}
	if err != nil {
		p.kill()
		return nil, err
	}
	return b, nil
}

// ways returns four ways to call the bare services of process pid: unary calls, a stream with one message for each check,
// a stream with one message for all waiting checks, and the same with stores.
func (a bareAddrs) ways(ctx context.Context, keys []string, pid int) ([]way, error) {
	conn, err := grpc.NewClient(a.Unary, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	unary := func(int, limit) ask { return holderAsk(noriapb.NewNoriaClient(conn)) }
	stream, err := streamAsk(ctx, a.Stream)
	if err != nil {
		return nil, err
	}
	batches, err := batchAsk(ctx, a.Stream, bareMethod)
	if err != nil {
		return nil, err
	}
	decided, err := batchAsk(ctx, a.Stream, storesMethod)
	if err != nil {
		return nil, err
	}
	return []way{
		wayFrom(bareUnary, jobs(spread, 1, manyCallers), unary, keys, pid),
		wayFrom(bareTalk, jobs(spread, 1), func(int, limit) ask { return stream }, keys, pid),
		wayFrom(bareBatch, jobs(spread, manyCallers), batches, keys, pid),
		wayFrom(bareStores, jobs(spread, manyCallers), decided, keys, pid),
	}, nil
}

// streamAsk opens a stream, which ends with ctx, and returns an ask function that sends on it. Only one caller may use the
// function at a time.
func streamAsk(ctx context.Context, addr string) (ask, error) {
	s, message, err := openStream(ctx, addr, bareMethod)
	if err != nil {
		return nil, err
	}
	return func(context.Context, string) (bool, error) {
		if err := s.SendMsg(frames(message)); err != nil {
			return false, err
		}
		var in received
		err := s.RecvMsg(&in)
		return err == nil, err
	}, nil
}

// openStream opens a bare stream, which ends with ctx. It returns the stream and a message with one check.
func openStream(ctx context.Context, addr, method string) (s grpc.ClientStream, message []byte, err error) {
	if message, err = proto.Marshal(bareAskFrame()); err != nil {
		return nil, nil, err
	}
	conn, err := grpc.NewClient(addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(raw{})),
		grpc.WithStaticStreamWindowSize(peerWindow), grpc.WithStaticConnWindowSize(peerWindow),
		grpc.WithReadBufferSize(peerBuffer), grpc.WithWriteBufferSize(peerBuffer),
	)
	if err != nil {
		return nil, nil, err
	}
	desc := bareStream()
	if s, err = conn.NewStream(ctx, &desc, method); err != nil {
		return nil, nil, errors.Join(err, conn.Close())
	}
	return s, message, nil
}

// holderAsk returns an ask function that calls noria.v1's Check with the limit ordinary(). Any answer that is not from the
// holder is an error.
func holderAsk(of noriapb.NoriaClient) ask {
	text := ordinary().bucket().String()
	return func(ctx context.Context, key string) (bool, error) {
		answer, err := of.Check(ctx, &noriapb.CheckRequest{Key: key, Limit: text})
		if err == nil && (answer.GetSource() != noriapb.Source_SOURCE_HOLDER || answer.GetNode() != servedName) {
			err = fmt.Errorf("answered by %s of %s, want the holder %s", answer.GetSource(), answer.GetNode(), servedName)
		}
		return answer.GetAllowed(), err
	}
}
