package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// Talk is the peer stream: a hello, then frames of requests.

// rawStream sends arbitrary frames through the generated client.
type rawStream interface {
	Send(*peerpb.Frame) error
	Recv() (*peerpb.Frame, error)
}

func withRawStream(t *testing.T, h protocol.Handler, test func(*testing.T, *testPair, rawStream)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, h)
		synctest.Wait()
		conn := f.rawConn()
		s, err := peerpb.NewPeerClient(conn).Talk(t.Context())
		if err != nil {
			t.Fatalf("Talk: %v", err)
		}
		test(t, f, s)
		conn.Close()
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Errorf("Send of a good peer afterwards: %v", err)
		}
	})
}

func (f *testPair) rawConn() *grpc.ClientConn {
	f.t.Helper()
	conn, err := grpc.NewClient("passthrough:///b", grpc.WithContextDialer(f.net.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { conn.Close() })
	return conn
}

func rawHello(id string) *peerpb.Frame {
	return &peerpb.Frame{Hello: toProto(helloOf(ring.Member(id)))}
}

func rawRequest(key string) *peerpb.Ask {
	return &peerpb.Ask{WaitNs: 1e9, Checks: []*peerpb.Check{{
		Partition: 1, Key: key, Cost: 1, Limit: &peerpb.Limit{Tokens: 1, PerNs: 1e9, Burst: 1},
	}}}
}

// sendFrames sends frames and returns the error with which the stream ends.
func sendFrames(t *testing.T, s rawStream, frames ...*peerpb.Frame) error {
	t.Helper()
	go func() {
		for _, f := range frames {
			if err := s.Send(f); err != nil {
				return // Recv returns the reason
			}
		}
	}()
	for {
		if _, err := s.Recv(); err != nil {
			return err
		}
	}
}
