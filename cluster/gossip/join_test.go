package gossip_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/gossip"
)

type log struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
}

func (l *log) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// to returns an option that makes a node log to l.
func (l *log) to(level slog.Level) func(*gossip.Config) {
	return func(c *gossip.Config) {
		c.Logger = slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: level}))
	}
}

func TestJoinRejectsIncompatibleNode(t *testing.T) {
	for _, c := range []struct {
		name  string
		other func(*gossip.Config)
		want  string
	}{
		{"label", func(c *gossip.Config) { c.Label = "prod" }, `label "prod" here, "test" at 10.0.0.1:7946`},
		{
			"ring", func(c *gossip.Config) {
				c.RingParams = "partitions 8"
			}, `ring parameters "partitions 8" here, "partitions 16384" at 10.0.0.1:7946`,
		},
		{"protocol", func(c *gossip.Config) { c.Protocol = 2 }, `protocol 2 here, 1 at 10.0.0.1:7946; upgrade all nodes to release d8c31b6a first`},
		{"newer protocols", func(c *gossip.Config) { c.Protocol, c.Newest = 2, 7 }, `protocol 2 to 7 here, 1 at 10.0.0.1:7946`},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				var l log
				nodes := []*node{f.start("a", "", l.to(slog.LevelInfo)), f.start("b", "")}
				f.join(nodes[1], nodes[0])
				other := f.start("x", "", c.other)
				for range 5 {
					n, err := other.Join(t.Context(), []string{nodes[0].Addr()})
					if n != 0 || !errors.Is(err, gossip.ErrMismatch) || !errors.Is(err, gossip.ErrNoSeed) ||
						!strings.Contains(err.Error(), c.want) {
						t.Fatalf("Join = %d, %v, want an ErrMismatch with %q", n, err, c.want)
					}
				}
				time.Sleep(30 * time.Second) // long enough for a push-pull
				f.awaitMembers(nodes, nodes...)
				f.awaitMembers([]*node{other}, other)
				if got := nodes[0].Health().Refused; got < 5 {
					t.Errorf("%d rejections were counted, want one for each of 5 joins at least", got)
				}
				if got := strings.Count(l.String(), "node rejected from the cluster"); got != 1 ||
					!strings.Contains(l.String(), "10.0.0.3:7946") {
					t.Errorf("the cluster logged it %d times, want once, with the address:\n%s", got, &l)
				}
			})
		})
	}
}

func TestJoinReportsPerSeedErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a, b := f.start("a", ""), f.start("b", "")
		silent, httpHost := f.net.Host(), f.net.Host()
		f.net.Cut([]string{a.host}, []string{silent})
		l, err := f.net.Listen(httpHost + ":80")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
					io.Copy(io.Discard, c) // closing a connection with unread data would reset it
				}()
			}
		}()
		h, err := f.net.Listen(httpHost + ":81")
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		go func() {
			for c, err := h.Accept(); err == nil; c, err = h.Accept() {
				c.Close()
			}
		}()
		for _, c := range []struct {
			seed, want string
			is         error
		}{
			{b.host + ":1", "seed 10.0.0.2:1: connection refused", syscall.ECONNREFUSED},
			{silent + ":7946", "seed 10.0.0.3:7946: no response within 3s", context.DeadlineExceeded},
			{httpHost + ":80", "not gossip; is it a gossip address?", nil},
			{httpHost + ":81", "connection closed without a response", nil},
			{"10.0.0.2", `seed 10.0.0.2: expected host:port`, nil},
			{"10.0.0.2:port", `port "port": expected 0 to 65535`, nil},
			{":7946", `expected host:port`, nil},
		} {
			n, err := a.Join(t.Context(), []string{c.seed})
			if n != 0 || !errors.Is(err, gossip.ErrNoSeed) || !strings.Contains(err.Error(), c.want) ||
				c.is != nil && !errors.Is(err, c.is) {
				t.Errorf("Join %q = %d, %v, want an ErrNoSeed with %q, %v", c.seed, n, err, c.want, c.is)
			}
		}
		if n, err := a.Join(t.Context(), []string{a.Addr()}); n != 0 || err != nil {
			t.Errorf("Join itself = %d, %v, want 0, nil", n, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if _, err := a.Join(ctx, []string{silent + ":7946"}); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(start) != time.Second {
			t.Errorf("Join with a 1s timeout: %v after %v, want %v after 1s", err, time.Since(start), context.DeadlineExceeded)
		}
		if n, err := a.Join(t.Context(), []string{"10.0.0.2:1", a.Addr(), silent + ":7946", b.Addr()}); n != 1 || err != nil {
			t.Errorf("Join with one good seed = %d, %v, want 1, nil", n, err)
		}
		f.awaitMembers([]*node{a, b}, a, b)
	})
}

// A wrong or absent key yields a clear error, and the key is never logged.
func TestSecretKey(t *testing.T) {
	key := func(k string) func(*gossip.Config) { return func(c *gossip.Config) { c.SecretKey = []byte(k) } }
	const one, two = "0123456789abcdef", "fedcba9876543210"
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		var l log
		a, b := f.start("a", "", key(one), l.to(slog.LevelDebug)), f.start("b", "", key(one))
		f.join(b, a)
		f.awaitMembers([]*node{a, b}, a, b)
		other, plain := f.start("other", "", key(two)), f.start("plain", "")
		for _, c := range []struct {
			by, to *node
			want   string
		}{
			{other, a, "its gossip is encrypted with another key"},
			{plain, a, "its gossip is encrypted with a secret key, but this node has none"},
			{a, plain, "its gossip is not encrypted, but this node has a secret key"},
		} {
			if _, err := c.by.Join(t.Context(), []string{c.to.Addr()}); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Join = %v, want %q", err, c.want)
			}
		}
		if err := a.Leave(t.Context()); err != nil {
			t.Errorf("Leave: %v", err)
		}
		if text := l.String(); strings.Contains(text, one) || !strings.Contains(text, "push/pull") {
			t.Errorf("the log has the key, or not what memberlist says:\n%s", text)
		}
	})
}

func TestDuplicateIDAndBootIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		var l log
		boot := func(c *gossip.Config) { c.Boot = 7 }
		a, other := f.start("a", "", boot, l.to(slog.LevelWarn)), f.start("other", "")
		f.join(other, a)
		second := f.start("a", "", boot)
		second.Join(t.Context(), []string{a.Addr()})
		time.Sleep(time.Minute)
		f.awaitMembers([]*node{a, other}, a, other)
		if got := other.lastSet()[0].Gossip; got != a.Addr() {
			t.Errorf("a is at %s, want %s", got, a.Addr())
		}
		if want := "same name and boot ID"; !strings.Contains(l.String(), want) || !strings.Contains(l.String(), second.Addr()) {
			t.Errorf("the log has no %q with the second address:\n%s", want, &l)
		}
	})
}

func TestTransportWithoutDialContext(t *testing.T) {
	plain := func(c *gossip.Config) { c.Transport = struct{ memberlist.NodeAwareTransport }{c.Transport} }
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a, b := f.start("a", "", plain), f.start("b", "", plain)
		f.join(b, a)
		f.awaitMembers([]*node{a, b}, a, b)
	})
}

func TestCloseCancelsJoinAndFailsLaterCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a := f.start("a", "")
		silent := f.net.Host()
		f.net.Cut([]string{a.host}, []string{silent})
		time.AfterFunc(time.Second, func() { a.Close() })
		start := time.Now()
		if _, err := a.Join(t.Context(), []string{silent + ":7946"}); !errors.Is(err, gossip.ErrClosed) ||
			time.Since(start) != time.Second {
			t.Errorf("Join while Close is called: %v after %v, want ErrClosed after 1s", err, time.Since(start))
		}
		if _, err := a.Join(t.Context(), []string{silent + ":7946"}); !errors.Is(err, gossip.ErrClosed) {
			t.Errorf("Join after Close: %v, want ErrClosed", err)
		}
		if err := a.Start(); !errors.Is(err, gossip.ErrClosed) {
			t.Errorf("Start after Close: %v, want ErrClosed", err)
		}
		if err := a.Run(t.Context()); !errors.Is(err, gossip.ErrClosed) {
			t.Errorf("Run after Close: %v, want ErrClosed", err)
		}
		if err := a.Leave(t.Context()); !errors.Is(err, gossip.ErrClosed) {
			t.Errorf("Leave after Close: %v, want ErrClosed", err)
		}
		if err := a.Close(); err != nil {
			t.Errorf("Close again: %v", err)
		}
		a.SetDraining(true)
	})
}

func TestCloseWithoutRunReleasesAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		transport, err := f.net.Transport("10.9.9.9:7946")
		if err != nil {
			t.Fatal(err)
		}
		g, err := gossip.New(gossip.Config{ID: "a", PeerAddr: "10.9.9.9:7947", Transport: transport})
		if err != nil {
			t.Fatal(err)
		}
		if got := g.Addr(); got != "" || len(g.Members()) != 0 {
			t.Errorf("before Start Addr = %q, Members = %v, want none", got, g.Members())
		}
		if err := errors.Join(g.Start(), g.Start()); err != nil {
			t.Fatal(err)
		}
		if got := g.Addr(); got != "10.9.9.9:7946" || len(g.Members()) != 1 {
			t.Errorf("after Start Addr = %q, Members = %v, want this node", got, g.Members())
		}
		if err := g.Leave(t.Context()); err != nil {
			t.Errorf("Leave: %v", err)
		}
		if _, err := f.net.Listen("10.9.9.9:7946"); err != nil {
			t.Errorf("the address is not free again: %v", err)
		}
		running := f.start("b", "")
		f.awaitMembers([]*node{running}, running)
		if err := running.Run(t.Context()); err == nil {
			t.Error("a second Run is no error")
		}
	})
}

func TestCanceledRunLooksLikeCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a := f.start("a", "")
		transport, err := f.net.Transport(f.net.Host() + ":7946")
		if err != nil {
			t.Fatal(err)
		}
		b, err := gossip.New(gossip.Config{
			ID: "b", PeerAddr: "10.0.0.2:7947", Label: "test", RingParams: "partitions 16384", Protocol: 1, Transport: transport,
			Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- b.Run(ctx) }()
		if _, err := b.Join(ctx, []string{a.Addr()}); err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
		f.wait("b is missing", func() bool { return len(a.View().Missing) == 1 })
	})
}

// A lateStream transport accepts a stream during shutdown and, like memberlist's, blocks until it
// is received.
type lateStream struct {
	memberlist.NodeAwareTransport
	t       *testing.T
	streams chan net.Conn
}

// StreamCh implements memberlist.Transport.
func (l lateStream) StreamCh() <-chan net.Conn { return l.streams }

// Shutdown implements memberlist.Transport.
func (l lateStream) Shutdown() error {
	near, far := net.Pipe()
	defer far.Close()
	time.Sleep(time.Millisecond)
	select {
	case l.streams <- near:
	case <-time.After(time.Minute):
		l.t.Error("the transport cannot end, because nobody takes its last stream")
	}
	return l.NodeAwareTransport.Shutdown()
}

func TestShutdownDrainsIncomingStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a := f.start("a", "", func(c *gossip.Config) { c.Transport = lateStream{c.Transport, t, make(chan net.Conn)} })
		f.awaitMembers([]*node{a}, a)
	})
}

// A slowStart is a transport whose node takes a second to list itself.
type slowStart struct{ memberlist.NodeAwareTransport }

type slowMeta struct {
	memberlist.Delegate
	once sync.Once
}

func (d *slowMeta) NodeMeta(limit int) []byte {
	d.once.Do(func() { time.Sleep(time.Second) })
	return d.Delegate.NodeMeta(limit)
}

func (slowStart) ModelList(c *memberlist.Config) gossip.MemberList {
	c.Delegate = &slowMeta{Delegate: c.Delegate}
	list, err := memberlist.Create(c)
	if err != nil {
		panic(err)
	}
	return list
}

func TestJoinFindsSeedThatIsStillStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		seed := f.start("seed", "", func(c *gossip.Config) { c.Transport = slowStart{c.Transport} })
		joiner := f.start("joiner", "")
		f.join(joiner, seed)
		f.awaitMembers([]*node{seed, joiner}, joiner, seed)
	})
}
