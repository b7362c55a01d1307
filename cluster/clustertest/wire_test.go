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
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/ring"
)

// An echo is a handler that answers an OpTell with the same bytes, after a delay. It breaks the contract of a Handler by keeping
// the bytes and keys of asks.
type echo struct {
	told  [][]byte
	keys  []string
	takes time.Duration
}

func (*echo) Hello(cluster.Hello) error { return nil }

func (e *echo) Answer(_ ring.Member, asks []cluster.Ask) {
	time.Sleep(e.takes)
	for i := range asks {
		e.told = append(e.told, asks[i].Body)
		for _, c := range asks[i].Checks {
			e.keys = append(e.keys, c.Request.Key)
		}
		asks[i].Answer = cluster.Answer{Holder: "b", Body: asks[i].Body}
	}
}

// startEcho starts the nodes a and b with an echo as their handler. It returns the network, both hosts, a's connection to b, and
// the echo.
func startEcho(t *testing.T) (n *Net, a, b string, p cluster.Peer, e *echo) {
	t.Helper()
	n, e = NewNet(1), &echo{}
	ws := NewWires(n)
	a, b = n.Host(), n.Host()
	asker, _ := serve(t, ws, a, "a", e)
	_, addr := serve(t, ws, b, "b", e)
	p = asker.Peer("b", addr)
	synctest.Wait()
	return n, a, b, p, e
}

// serve returns a transport on host and its address, with h as the handler of node id.
func serve(t *testing.T, ws *Wires, host string, id ring.Member, h cluster.Handler) (tr cluster.Transport, addr string) {
	t.Helper()
	tr = ws.Transport(host)
	addr, err := tr.Listen()
	if err != nil {
		t.Fatalf("Listen of %s: %v", id, err)
	}
	go tr.Serve(context.Background(), cluster.Hello{ID: id}, h)
	t.Cleanup(func() { tr.Close() })
	return tr, addr
}

func tell(p cluster.Peer, body []byte) *cluster.Ask {
	a := cluster.NewAsk()
	a.Op, a.Body, a.Wait = cluster.OpTell, body, time.Second
	p.Ask(a)
	<-a.Finished()
	return a
}

// Bodies arrive in both directions. If a handler keeps bytes and keys of an ask, they are overwritten after the answer. The
// memory of the asking node stays as it is.
func TestTell(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, _, _, p, e := startEcho(t)
		body := []byte("told")
		a := tell(p, body)
		if a.Err != nil || string(a.Answer.Body) != "told" {
			t.Fatalf("tell: %q, %v; want what was told", a.Answer.Body, a.Err)
		}
		copy(a.Answer.Body, "yyyy")
		if string(body) != "told" {
			t.Errorf("the asker has %q after its answer was written to, want %q", body, "told")
		}
		if got := string(e.told[0]); got != "????" {
			t.Errorf("a handler has %q after its answer, want it spoiled", got)
		}
		a = cluster.NewAsk()
		a.Checks, a.Wait = []cluster.Check{{Request: bucket.Request{Key: "key"}}}, time.Second
		p.Ask(a)
		<-a.Finished()
		if a.Err != nil || a.Checks[0].Request.Key != "key" || e.keys[0] != "???" {
			t.Errorf("ask for %q: %v, and a handler has the key %q after its answer, want it spoiled", a.Checks[0].Request.Key, a.Err, e.keys[0])
		}
	})
}

// The transport refuses asks that break the rules of the protocol.
func TestTellInvalid(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, _, _, p, _ := startEcho(t)
		for _, body := range [][]byte{nil, make([]byte, cluster.MaxBody+1)} {
			if a := tell(p, body); !errors.Is(a.Err, cluster.ErrAskInvalid) {
				t.Errorf("tell of %d bytes: %v, want ErrAskInvalid", len(body), a.Err)
			}
		}
		a := cluster.NewAsk()
		a.Checks, a.Body, a.Wait = make([]cluster.Check, 1), bytes.Repeat([]byte("b"), 9), time.Second
		p.Ask(a)
		<-a.Finished()
		if !errors.Is(a.Err, cluster.ErrAskInvalid) {
			t.Errorf("a check with a body: %v, want ErrAskInvalid", a.Err)
		}
	})
}

// A killed host refuses asks at once. A host that is cut off or frozen is silent, even if it was killed.
func TestRefusedOrSilent(t *testing.T) {
	for _, c := range []struct {
		name    string
		do      func(n *Net, a, b string)
		refused bool
	}{
		{"killed", func(n *Net, _, b string) { n.Kill(b) }, true},
		{"cut", func(n *Net, a, b string) { n.Cut([]string{a}, []string{b}) }, false},
		{"frozen", func(n *Net, _, b string) { n.Freeze(b) }, false},
		{"cut and killed", func(n *Net, a, b string) { n.Cut([]string{a}, []string{b}); n.Kill(b) }, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			n, a, b, p, _ := startEcho(t)
			c.do(n, a, b)
			began := time.Now()
			err := tell(p, []byte("b")).Err
			took := time.Since(began)
			if c.refused && (!errors.Is(err, cluster.ErrPeerLost) || !errors.Is(err, syscall.ECONNREFUSED) || took > 0) {
				t.Errorf("%s: %v after %v, want ErrPeerLost and ECONNREFUSED at once", c.name, err, took)
			}
			if !c.refused && (!errors.Is(err, cluster.ErrPeerSilent) || errors.Is(err, syscall.ECONNREFUSED) || took != time.Second) {
				t.Errorf("%s: %v after %v, want ErrPeerSilent after a second", c.name, err, took)
			}
		})
	}
}

// An ask waits up to Most for a slow host that still responds. For other hosts it waits for Wait.
func TestSlow(t *testing.T) {
	for _, c := range []struct {
		takes, most, want time.Duration
		do                func(n *Net, a, b string)
		err               error
	}{
		{takes: 3 * time.Second, most: 5 * time.Second, want: 3 * time.Second},
		{takes: 6 * time.Second, most: 5 * time.Second, want: 5 * time.Second, err: cluster.ErrPeerSilent},
		{takes: 3 * time.Second, want: time.Second, err: cluster.ErrPeerSilent},
		{
			takes: 3 * time.Second, most: 5 * time.Second, want: time.Second, err: cluster.ErrPeerSilent,
			do: func(n *Net, _, b string) { n.Freeze(b) },
		},
		{
			takes: 3 * time.Second, most: 5 * time.Second, want: time.Second, err: cluster.ErrPeerSilent,
			do: func(n *Net, a, b string) { n.CutOneWay([]string{b}, []string{a}) },
		},
	} {
		bubble.Test(t, func(t *testing.T) {
			n, ha, hb, p, e := startEcho(t)
			e.takes = c.takes
			a := cluster.NewAsk()
			a.Op, a.Body, a.Wait, a.Most = cluster.OpTell, []byte("told"), time.Second, c.most
			began := time.Now()
			p.Ask(a)
			synctest.Wait()
			if c.do != nil {
				c.do(n, ha, hb)
			}
			<-a.Finished()
			if !errors.Is(a.Err, c.err) || time.Since(began) != c.want {
				t.Errorf("Most %v, %v to answer: %v after %v, want %v after %v", c.most, c.takes, a.Err, time.Since(began), c.err, c.want)
			}
			time.Sleep(c.takes) // the handler ends
		})
	}
}
