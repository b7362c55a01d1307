package peer

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/ring"
)

// A relay tunnels requests to a peer that the sender cannot dial. OpCoreMessage is a control
// message, and a Mount serves peers on the application's own server.

func endpoint(id string) protocol.Endpoint { return protocol.Endpoint{ID: ring.Member(id), Addr: id} }

// newRelayed starts a, b and relay r, the only node that a can dial. h is b's handler.
func newRelayed(t *testing.T, configs map[string]Config, h protocol.Handler) (f *testPair, relay *Transport) {
	f = &testPair{t: t, net: newNetwork()}
	start := func(id string, h protocol.Handler) *Transport {
		c, host := configs[id], f.net.listen(id, 1<<16)
		c.Listener, c.Dialer = host, func(ctx context.Context, addr string) (net.Conn, error) {
			if id == "a" && addr != "r" {
				return nil, syscall.EHOSTUNREACH
			}
			return f.net.dial(ctx, addr)
		}
		if c.Mount != nil {
			server := grpc.NewServer()
			c.Listener = nil
			c.Mount.Register(server)
			go server.Serve(host)
			t.Cleanup(server.Stop)
		}
		tr := mustNew(t, c)
		serve(t, tr, ring.Member(id), h)
		t.Cleanup(func() { host.thaw(); tr.Close() })
		f.host = host
		return tr
	}
	f.a, relay, f.b = start("a", allowAll{}), start("r", allowAll{}), start("b", h)
	time.Sleep(time.Millisecond) // until all serve
	relay.Peer("b", "b")
	f.peer = f.a.Peer("b", "b")
	f.a.Route("b", endpoint("r"))
	return f, relay
}

// secured returns mutual TLS configs with the given certificate names.
func secured(t *testing.T, a, b, r string) map[string]Config {
	ca, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	configs := map[string]Config{}
	for id, name := range map[string]string{"a": a, "b": b, "r": r} {
		configs[id], _ = withCertificate(t, ca, name)
	}
	return configs
}

func TestRelayPreservesRequestsAndSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mounted := func() Config { return Config{Mount: NewMount(), Listen: "host:1", TrustNetwork: true} }
		for name, configs := range map[string]map[string]Config{
			"plain": nil, "TLS": secured(t, "a", "b", "r"), "mounts": {"b": mounted(), "r": mounted()},
		} {
			f, relay := newRelayed(t, configs, handler{respond: func(from ring.Member, reqs []protocol.Request) {
				reqs[0].Response.Body = bytes.Clone(reqs[0].Body)
				if from != "a" {
					t.Errorf("%s: the sender is %q, expected a", name, from)
				}
			}})
			for range 3 {
				check, control := newRequest("k", time.Second), protocol.NewRequest()
				control.Op, control.Wait, control.Body = protocol.OpCoreMessage, time.Second, bytes.Repeat([]byte("abc"), protocol.MaxBody/3)
				f.forward(check)
				f.forward(control)
				if !check.Checks[0].Decision.Allowed || !bytes.Equal(control.Response.Body, control.Body) {
					t.Fatalf("%s: wrong responses, with the errors %v and %v", name, check.Err, control.Err)
				}
				time.Sleep(time.Minute)
			}
			f.peer.Close()
			time.Sleep(time.Second)
			if f.a.Stats().Opened != 2 || relay.Stats().Streams+f.b.Stats().Streams != 0 {
				t.Errorf("%s: a opened %d streams and the relay keeps %d, expected 2 and none",
					name, f.a.Stats().Opened, relay.Stats().Streams)
			}
		}
	})
}

// A relay cannot vouch for a node, and its own rejection is not attributed to the target.
func TestRelayPreservesRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lax := secured(t, "x", "b", "r")
		r := lax["r"]
		r.Identify = nil
		lax["r"] = r
		for name, tc := range map[string]struct {
			configs   map[string]Config
			hello     error
			isRefused bool
		}{
			"hello":                {nil, cluster.ErrMismatch, true},
			"sender's certificate": {lax, nil, true},
			"target's certificate": {secured(t, "a", "x", "r"), nil, true},
			"relay's certificate":  {secured(t, "a", "b", "x"), nil, false},
		} {
			f, _ := newRelayed(t, tc.configs, handler{hello: func(protocol.Hello) error { return tc.hello }})
			if _, err := f.forward(newRequest("k", time.Second)); err == nil ||
				errors.Is(err, protocol.ErrPeerRefused) != tc.isRefused || f.b.Stats().RequestsServed > 0 {
				t.Errorf("%s: the error is %v, expected a rejection: %t", name, err, tc.isRefused)
			}
		}
	})
}

// Tunnels are bounded and reach only direct peers. Errors distinguish a dead target from a dead relay.
func TestRelayFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, relay := newRelayed(t, map[string]Config{"r": {MaxStreams: tunnelShare}}, allowAll{})
		expect := func(to, text string, isExit bool) {
			t.Helper()
			time.Sleep(time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := f.a.Probe(ctx, endpoint(to), endpoint("r"))
			if err == nil || !strings.Contains(err.Error(), text) || errors.Is(err, syscall.ECONNREFUSED) != isExit {
				t.Errorf("the error is %v, expected %q and a refused connection: %t", err, text, isExit)
			}
		}
		expect("a", "no direct link", false)
		relay.Route("b", endpoint("a"))
		expect("b", "no direct link", false)
		relay.Route("b", protocol.Endpoint{})

		f.host.freeze()
		expect("b", protocol.ErrPeerSilent.Error(), false)
		time.Sleep(time.Millisecond)
		f.peer.Send(newRequest("k", time.Second))
		expect("b", "too many relayed streams", false)
		own := testPair{peer: f.a.Peer("r", "r")}
		if took, err := own.forward(newRequest("k", time.Second)); err != nil || took > 0 {
			t.Errorf("with a frozen target, a request to the relay took %v: %v", took, err)
		}
		f.peer.Close()
		f.kill()
		expect("b", "refused", true)
		relay.Close()
		expect("b", "refused", false)
	})
}
