package peer

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// A peer that takes longer to answer than before is nudged every few milliseconds, so that lost packets are sent again at
// once. A peer that answers as usual is not nudged, and nudges become rarer and end.
func TestNudge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		takes := time.Millisecond
		f := newFleet(t, Config{}, handler{answer: func(ring.Member, []cluster.Ask) { time.Sleep(takes) }})
		l := f.peer.(*laneSet).links[protocol.LaneChecks]
		nudges := func() int {
			l.flightMu.Lock()
			defer l.flightMu.Unlock()
			return l.nudges
		}
		for range 100 {
			if _, err := f.ask(newAsk("k", time.Second)); err != nil {
				t.Fatal(err)
			}
		}
		takes = 600 * time.Millisecond
		a := newAsk("k", time.Second)
		f.peer.Ask(a)
		time.Sleep(nudgeInterval)
		if got := nudges(); got != 0 {
			t.Errorf("%d nudges after %v, want none yet", got, nudgeInterval)
		}
		time.Sleep(4 * nudgeInterval)
		if got := nudges(); got < 2 || got > 4 {
			t.Errorf("%d nudges after %v, want some 3", got, 5*nudgeInterval)
		}
		time.Sleep(100 * time.Millisecond)
		if got := nudges(); got <= quickNudges || got >= maxNudges {
			t.Errorf("%d nudges after 0.14 s, want more than %d, at growing intervals", got, quickNudges)
		}
		time.Sleep(400 * time.Millisecond)
		if got := nudges(); got != maxNudges {
			t.Errorf("%d nudges after half a second, want %d", got, maxNudges)
		}
		<-a.Finished()
		if a.Err != nil || nudges() != 0 {
			t.Errorf("after the answer, %v, there are %d nudges, want 0", a.Err, nudges())
		}
	})
}

// A node echoes an empty frame once, and does not count it as a batch.
func TestEmptyFrameIsEchoed(t *testing.T) {
	withRawStream(t, everyone{}, func(t *testing.T, f *fleet, s rawStream) {
		s.Send(rawHello("x"))
		s.Recv()
		s.Send(&peerpb.Frame{})
		s.Send(&peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{rawAsk("k")}})
		if got, err := s.Recv(); err != nil || proto.Size(got) > 0 {
			t.Errorf("first frame: %v, %v, want an empty one", got, err)
		}
		if got, err := s.Recv(); len(got.GetAnswers()) != 1 {
			t.Errorf("second frame: %v, %v, want the answer", got, err)
		}
		if got := f.b.Stats().BatchesAnswered; got != 1 {
			t.Errorf("%d batches were counted, want 1", got)
		}
	})
}

// A mutePeer answers no asks. It counts empty frames, and its connections' writes.
type mutePeer struct {
	peerpb.UnimplementedPeerServer
	net.Listener
	echoes         bool // false for a node of the previous release
	nudges, writes atomic.Int64
}

func (p *mutePeer) Accept() (net.Conn, error) {
	conn, err := p.Listener.Accept()
	return countingConn{conn, &p.writes}, err
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

func (p *mutePeer) Talk(s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	s.Send(rawHello("b"))
	for {
		f, err := s.Recv()
		if err != nil {
			return err
		}
		if proto.Size(f) > 0 {
			continue
		}
		p.nudges.Add(1)
		if p.echoes {
			s.Send(f)
		}
	}
}

// Nudges make a peer send packets whether or not it echoes them, and an echo causes no further
// nudge. They also keep an idle stream open on a server with gRPC's default limit on pings.
func TestNudgesGetResponses(t *testing.T) {
	for echoes, wantWrites := range map[bool]int64{true: maxNudges, false: maxNudges - 1} {
		bubble.Test(t, func(t *testing.T) {
			f := newFleet(t, Config{}, everyone{})
			f.kill()
			p := &mutePeer{Listener: f.net.listen("b", 1<<16), echoes: echoes}
			server := grpc.NewServer(grpc.StaticConnWindowSize(window)) // no pings to estimate the bandwidth
			peerpb.RegisterPeerServer(server, p)
			go server.Serve(p)
			defer server.Stop()
			f.peer.Ask(newAsk("k", time.Second))
			synctest.Wait()
			p.writes.Store(0)
			time.Sleep(time.Second)
			if nudges, writes := p.nudges.Load(), p.writes.Load(); nudges != maxNudges || writes != wantWrites {
				t.Errorf("echoes %t: %d nudges and %d responses, want %d and %d", echoes, nudges, writes, maxNudges, wantWrites)
			}
			time.Sleep(10 * time.Minute)
			if got := f.a.Stats().Opened; got != 1 {
				t.Errorf("echoes %t: %d streams were opened, want 1", echoes, got)
			}
		})
	}
}
