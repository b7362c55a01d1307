package clustertest

import (
	"bytes"
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// An echo returns each request's body after a delay. It deliberately violates the Handler contract
// by retaining bodies and keys.
type echo struct {
	bodies [][]byte
	keys   []string
	delay  time.Duration
}

func (*echo) Hello(protocol.Hello) error { return nil }

func (e *echo) Handle(_ ring.Member, reqs []protocol.Request) {
	time.Sleep(e.delay)
	for i := range reqs {
		e.bodies = append(e.bodies, reqs[i].Body)
		for _, c := range reqs[i].Checks {
			e.keys = append(e.keys, c.Request.Key)
		}
		reqs[i].Response = protocol.Response{Holder: "b", Body: reqs[i].Body}
	}
}

// startEcho starts hosts a and b. p connects a to b.
func startEcho(t *testing.T) (n *Net, a, b string, p protocol.Peer, e *echo) {
	t.Helper()
	n, e = NewNet(1), &echo{}
	ws := NewWires(n)
	a, b = n.Host(), n.Host()
	client, _ := serve(t, ws, a, "a", e)
	_, addr := serve(t, ws, b, "b", e)
	p = client.Peer("b", addr)
	synctest.Wait()
	return n, a, b, p, e
}

func serve(t *testing.T, ws *Wires, host string, id ring.Member, h protocol.Handler) (tr protocol.Transport, addr string) {
	t.Helper()
	tr = ws.Transport(host)
	addr, err := tr.Listen()
	if err != nil {
		t.Fatalf("Listen of %s: %v", id, err)
	}
	go tr.Serve(context.Background(), protocol.Hello{ID: id}, h)
	t.Cleanup(func() { tr.Close() })
	return tr, addr
}

// send makes a peer request with an opaque body (OpCoreMessage), and waits for the result.
func send(p protocol.Peer, body []byte) *protocol.Request {
	req := protocol.NewRequest()
	req.Op, req.Body, req.Wait = protocol.OpCoreMessage, body, time.Second
	p.Send(req)
	<-req.Finished()
	return req
}

func TestRetainedRequestIsOverwritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, _, p, e := startEcho(t)
		body := []byte("told")
		req := send(p, body)
		if req.Err != nil || string(req.Response.Body) != "told" {
			t.Fatalf("send: %q, %v; want the request body", req.Response.Body, req.Err)
		}
		copy(req.Response.Body, "yyyy")
		if string(body) != "told" {
			t.Errorf("the sender has %q after its response was written to, want %q", body, "told")
		}
		if got := string(e.bodies[0]); got != "????" {
			t.Errorf("a handler has %q after its response, want it overwritten", got)
		}
		req = protocol.NewRequest()
		req.Checks, req.Wait = []protocol.Check{{Request: bucket.Request{Key: "key"}}}, time.Second
		p.Send(req)
		<-req.Finished()
		if req.Err != nil || req.Checks[0].Request.Key != "key" || e.keys[0] != "???" {
			t.Errorf("request for %q: %v, and a handler has the key %q after its response, want it overwritten",
				req.Checks[0].Request.Key, req.Err, e.keys[0])
		}
	})
}

func TestInvalidRequestIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, _, p, _ := startEcho(t)
		for _, body := range [][]byte{nil, make([]byte, protocol.MaxBody+1)} {
			if req := send(p, body); !errors.Is(req.Err, protocol.ErrInvalidRequest) {
				t.Errorf("request of %d bytes: %v, want ErrAskInvalid", len(body), req.Err)
			}
		}
		request := protocol.NewRequest()
		request.Checks, request.Body, request.Wait = make([]protocol.Check, 1), bytes.Repeat([]byte("b"), 9), time.Second
		p.Send(request)
		<-request.Finished()
		if !errors.Is(request.Err, protocol.ErrInvalidRequest) {
			t.Errorf("a check with a body: %v, want ErrAskInvalid", request.Err)
		}
	})
}

func TestRefusedOrSilent(t *testing.T) {
	for _, c := range []struct {
		name    string
		do      func(n *Net, a, b string)
		refused bool
	}{
		{"killed", func(n *Net, _, b string) { n.Kill(b) }, true},
		{"partitioned", func(n *Net, a, b string) { n.Cut([]string{a}, []string{b}) }, false},
		{"frozen", func(n *Net, _, b string) { n.Freeze(b) }, false},
		{"partitioned and killed", func(n *Net, a, b string) { n.Cut([]string{a}, []string{b}); n.Kill(b) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, a, b, p, _ := startEcho(t)
			c.do(n, a, b)
			began := time.Now()
			err := send(p, []byte("b")).Err
			took := time.Since(began)
			if c.refused && (!errors.Is(err, protocol.ErrPeerLost) || !errors.Is(err, syscall.ECONNREFUSED) || took > 0) {
				t.Errorf("%s: %v after %v, want ErrPeerLost and ECONNREFUSED immediately", c.name, err, took)
			}
			if !c.refused && (!errors.Is(err, protocol.ErrPeerSilent) || errors.Is(err, syscall.ECONNREFUSED) || took != time.Second) {
				t.Errorf("%s: %v after %v, want ErrPeerSilent after a second", c.name, err, took)
			}
		})
	}
}

// As over TCP, a frozen host reads an evacuation once it resumes, although its sender set no Timeout.
func TestDurableRequestOutlastsFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, b, p, _ := startEcho(t)
		n.Freeze(b)
		time.AfterFunc(2*time.Second, func() { n.Thaw(b) })
		req := protocol.NewRequest()
		req.Op, req.Body, req.Wait, req.Durable = protocol.OpCoreMessage, []byte("copies"), 3*time.Second, true
		p.Send(req)
		<-req.Finished()
		if req.Err != nil || len(req.Response.Body) == 0 {
			t.Errorf("the response is %q and the error %v, want an echo", req.Response.Body, req.Err)
		}
	})
}

// A request waits up to MaxWait for a slow but reachable host, and otherwise Wait.
func TestSlowHostExtendsTimeout(t *testing.T) {
	for _, c := range []struct {
		takes, most, want time.Duration
		do                func(n *Net, a, b string)
		err               error
	}{
		{takes: 3 * time.Second, most: 5 * time.Second, want: 3 * time.Second},
		{takes: 6 * time.Second, most: 5 * time.Second, want: 5 * time.Second, err: protocol.ErrPeerSilent},
		{takes: 3 * time.Second, want: time.Second, err: protocol.ErrPeerSilent},
		{
			takes: 3 * time.Second, most: 5 * time.Second, want: time.Second, err: protocol.ErrPeerSilent,
			do: func(n *Net, _, b string) { n.Freeze(b) },
		},
		{
			takes: 3 * time.Second, most: 5 * time.Second, want: time.Second, err: protocol.ErrPeerSilent,
			do: func(n *Net, a, b string) { n.CutOneWay([]string{b}, []string{a}) },
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, ha, hb, p, e := startEcho(t)
			e.delay = c.takes
			req := protocol.NewRequest()
			req.Op, req.Body, req.Wait, req.MaxWait = protocol.OpCoreMessage, []byte("told"), time.Second, c.most
			began := time.Now()
			p.Send(req)
			synctest.Wait()
			if c.do != nil {
				c.do(n, ha, hb)
			}
			<-req.Finished()
			if !errors.Is(req.Err, c.err) || time.Since(began) != c.want {
				t.Errorf("Most %v, %v to respond: %v after %v, want %v after %v", c.most, c.takes, req.Err, time.Since(began), c.err, c.want)
			}
			time.Sleep(c.takes) // the handler ends
		})
	}
}
