package peer

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// When a request is late, the sender emits tail loss probes: extra packets that make TCP
// retransmit after one round trip instead of 200 ms.

func TestLossProbesStartWhenLateAndBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		takes := time.Millisecond
		f := newTestPair(t, Config{}, handler{respond: func(ring.Member, []protocol.Request) { time.Sleep(takes) }})
		l := f.peer.(*laneSet).links[protocol.LaneChecks]
		probes := func() int {
			l.flightMu.Lock()
			defer l.flightMu.Unlock()
			return l.lossProbes
		}
		for range 100 {
			if _, err := f.forward(newRequest("k", time.Second)); err != nil {
				t.Fatal(err)
			}
		}
		takes = 600 * time.Millisecond
		req := newRequest("k", time.Second)
		f.peer.Send(req)
		time.Sleep(lossProbeInterval)
		if got := probes(); got != 0 {
			t.Errorf("%d probes after %v, want none yet", got, lossProbeInterval)
		}
		time.Sleep(4 * lossProbeInterval)
		if got := probes(); got < 2 || got > 4 {
			t.Errorf("%d probes after %v, want about 3", got, 5*lossProbeInterval)
		}
		time.Sleep(100 * time.Millisecond)
		if got := probes(); got <= quickLossProbes || got >= maxLossProbes {
			t.Errorf("%d probes after 0.14 s, want more than %d, at growing intervals", got, quickLossProbes)
		}
		time.Sleep(400 * time.Millisecond)
		if got := probes(); got != maxLossProbes {
			t.Errorf("%d probes after half a second, want %d", got, maxLossProbes)
		}
		<-req.Finished()
		if req.Err != nil || probes() != 0 {
			t.Errorf("after the response, %v, there are %d probes, want 0", req.Err, probes())
		}
	})
}

// A node echoes an empty frame once, and does not count it as a batch.
func TestEmptyFrameIsEchoed(t *testing.T) {
	withRawStream(t, allowAll{}, func(t *testing.T, f *testPair, s rawStream) {
		s.Send(rawHello("x"))
		s.Recv()
		s.Send(&peerpb.Frame{})
		s.Send(&peerpb.Frame{Seq: 1, Asks: []*peerpb.Ask{rawRequest("k")}})
		if got, err := s.Recv(); err != nil || proto.Size(got) > 0 {
			t.Errorf("first frame: %v, %v, want an empty one", got, err)
		}
		if got, err := s.Recv(); len(got.GetAnswers()) != 1 {
			t.Errorf("second frame: %v, %v, want the response", got, err)
		}
		if got := f.b.Stats().BatchesServed; got != 1 {
			t.Errorf("%d batches were counted, want 1", got)
		}
	})
}

// A silentPeer ignores requests, and echoes and counts empty frames, and counts writes.
type silentPeer struct {
	peerpb.UnimplementedPeerServer
	net.Listener
	probes, writes atomic.Int64
}

func (p *silentPeer) Accept() (net.Conn, error) {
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

func (p *silentPeer) Talk(s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	s.Send(rawHello("b"))
	for {
		f, err := s.Recv()
		if err != nil {
			return err
		}
		if proto.Size(f) > 0 {
			continue
		}
		p.probes.Add(1)
		s.Send(f)
	}
}

// Probes elicit packets, never loop, and keep an idle stream open under
// gRPC's default ping policy.
func TestLossProbesGetResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.kill()
		p := &silentPeer{Listener: f.net.listen("b", 1<<16)}
		server := grpc.NewServer(grpc.StaticConnWindowSize(window)) // no pings to estimate the bandwidth
		peerpb.RegisterPeerServer(server, p)
		go server.Serve(p)
		defer server.Stop()
		f.peer.Send(newRequest("k", time.Second))
		synctest.Wait()
		p.writes.Store(0)
		time.Sleep(time.Second)
		if probes, writes := p.probes.Load(), p.writes.Load(); probes != maxLossProbes || writes != maxLossProbes {
			t.Errorf("%d probes and %d responses, want %d of each", probes, writes, maxLossProbes)
		}
		time.Sleep(10 * time.Minute)
		if got := f.a.Stats().Opened; got != 1 {
			t.Errorf("%d streams were opened, want 1", got)
		}
	})
}

// Probes and frequent timeout checks would add to the load that makes the peer slow.
func TestSlowPeerIsAwaitedCheaply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		takes := 300 * time.Millisecond
		f := newTestPair(t, Config{}, handler{respond: func(ring.Member, []protocol.Request) { time.Sleep(takes) }})
		if _, err := f.forward(newRequest("k", 5*time.Second)); err != nil {
			t.Fatal(err)
		}
		takes = 2 * time.Second
		req := newRequest("k", 5*time.Second)
		f.peer.Send(req)
		checks := map[instant]bool{}
		for range 1000 {
			time.Sleep(time.Millisecond)
			f.a.alarm.timerMu.Lock()
			checks[f.a.alarm.wake] = true
			f.a.alarm.timerMu.Unlock()
		}
		l := f.peer.(*laneSet).links[protocol.LaneChecks]
		l.flightMu.Lock()
		probes := l.lossProbes
		l.flightMu.Unlock()
		if <-req.Finished(); req.Err != nil || probes > 0 || len(checks) > 12 {
			t.Errorf("Send: %v after %d probes and %d timeout checks in a second, want none and about 10", req.Err, probes, len(checks))
		}
	})
}
