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

func (e *echo) Answer(_ ring.Member, asks []protocol.Ask) {
	time.Sleep(e.delay)
	for i := range asks {
		e.bodies = append(e.bodies, asks[i].Body)
		for _, c := range asks[i].Checks {
			e.keys = append(e.keys, c.Request.Key)
		}
		asks[i].Answer = protocol.Answer{Holder: "b", Body: asks[i].Body}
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

// send makes a peer request (Ask) with an opaque body (OpTell), and waits for the result.
func send(p protocol.Peer, body []byte) *protocol.Ask {
	a := protocol.NewAsk()
	a.Op, a.Body, a.Wait = protocol.OpTell, body, time.Second
	p.Ask(a)
	<-a.Finished()
	return a
}

func TestRetainedRequestIsOverwritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, _, p, e := startEcho(t)
		body := []byte("told")
		a := send(p, body)
		if a.Err != nil || string(a.Answer.Body) != "told" {
			t.Fatalf("send: %q, %v; want the request body", a.Answer.Body, a.Err)
		}
		copy(a.Answer.Body, "yyyy")
		if string(body) != "told" {
			t.Errorf("the sender has %q after its response was written to, want %q", body, "told")
		}
		if got := string(e.bodies[0]); got != "????" {
			t.Errorf("a handler has %q after its response, want it overwritten", got)
		}
		a = protocol.NewAsk()
		a.Checks, a.Wait = []protocol.Check{{Request: bucket.Request{Key: "key"}}}, time.Second
		p.Ask(a)
		<-a.Finished()
		if a.Err != nil || a.Checks[0].Request.Key != "key" || e.keys[0] != "???" {
			t.Errorf("request for %q: %v, and a handler has the key %q after its response, want it overwritten",
				a.Checks[0].Request.Key, a.Err, e.keys[0])
		}
	})
}

func TestInvalidRequestIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, _, p, _ := startEcho(t)
		for _, body := range [][]byte{nil, make([]byte, protocol.MaxBody+1)} {
			if a := send(p, body); !errors.Is(a.Err, protocol.ErrAskInvalid) {
				t.Errorf("request of %d bytes: %v, want ErrAskInvalid", len(body), a.Err)
			}
		}
		a := protocol.NewAsk()
		a.Checks, a.Body, a.Wait = make([]protocol.Check, 1), bytes.Repeat([]byte("b"), 9), time.Second
		p.Ask(a)
		<-a.Finished()
		if !errors.Is(a.Err, protocol.ErrAskInvalid) {
			t.Errorf("a check with a body: %v, want ErrAskInvalid", a.Err)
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

// As over TCP, a frozen host reads an evacuation once it resumes, although its sender set no Patience.
func TestDurableRequestOutlastsFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, b, p, _ := startEcho(t)
		n.Freeze(b)
		time.AfterFunc(2*time.Second, func() { n.Thaw(b) })
		a := protocol.NewAsk()
		a.Op, a.Body, a.Wait, a.Durable = protocol.OpTell, []byte("copies"), 3*time.Second, true
		p.Ask(a)
		<-a.Finished()
		if a.Err != nil || len(a.Answer.Body) == 0 {
			t.Errorf("the response is %q and the error %v, want an echo", a.Answer.Body, a.Err)
		}
	})
}

// A request waits up to Most for a slow but reachable host, and otherwise Wait.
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
			a := protocol.NewAsk()
			a.Op, a.Body, a.Wait, a.Most = protocol.OpTell, []byte("told"), time.Second, c.most
			began := time.Now()
			p.Ask(a)
			synctest.Wait()
			if c.do != nil {
				c.do(n, ha, hb)
			}
			<-a.Finished()
			if !errors.Is(a.Err, c.err) || time.Since(began) != c.want {
				t.Errorf("Most %v, %v to respond: %v after %v, want %v after %v", c.most, c.takes, a.Err, time.Since(began), c.err, c.want)
			}
			time.Sleep(c.takes) // the handler ends
		})
	}
}
