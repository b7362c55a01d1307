package gateway_test

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/gateway"
)

const (
	upgradePolicy = `
routes:
  all: {upstreams: ["http://up"], limits: [], max_body: 16, read_timeout: 10s, timeout: 30s}
`
	upgradeHead = "POST / HTTP/1.1\r\nHost: gateway\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
	withLength  = upgradeHead + "Content-Length: 7\r\n\r\n"
	withChunks  = upgradeHead + "Transfer-Encoding: chunked\r\n\r\n"
)

// sendAndWait writes text, and waits until the gateway and the upstream are blocked.
func sendAndWait(c net.Conn, text string) {
	go func() { _, _ = io.WriteString(c, text) }() // pipes are unbuffered
	synctest.Wait()
}

// wantRawStatus reads a response from c, and returns the bytes after its header.
func wantRawStatus(t *testing.T, c net.Conn, want int) io.Reader {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(time.Hour)) // fake time, which passes only in a hang
	in := bufio.NewReader(c)
	res, err := http.ReadResponse(in, nil)
	if err != nil || res.StatusCode != want {
		t.Fatalf("response: %v, %v; want status %d", res, err, want)
	}
	return in
}

func wantEcho(t *testing.T, c net.Conn, in io.Reader, want string) {
	t.Helper()
	sendAndWait(c, "ping")
	got := make([]byte, len(want))
	if _, err := io.ReadFull(in, got); err != nil || string(got) != want {
		t.Errorf("the tunnel returned %q, %v; want %q", got, err, want)
	}
}

// A heldConn holds every read but the first until resume is closed.
type heldConn struct {
	net.Conn
	resume  <-chan struct{}
	wasRead bool
}

func (c *heldConn) Read(p []byte) (int, error) {
	if c.wasRead {
		<-c.resume
	}
	c.wasRead = true
	return c.Conn.Read(p)
}

// A heldBody holds the reads that follow EOF until resume is closed.
type heldBody struct {
	io.ReadCloser
	resume <-chan struct{}
	err    error
}

func (b *heldBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		<-b.resume
	}
	n, b.err = b.ReadCloser.Read(p)
	return n, b.err
}

type bodyHolder struct {
	next   http.RoundTripper
	resume <-chan struct{}
}

func (h bodyHolder) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Body = &heldBody{ReadCloser: r.Body, resume: h.resume}
	return h.next.RoundTrip(r)
}

// The transport reads a body once more after it has sent all of it. That read must not clear the
// deadline with which Hijack interrupts the server's background read.
func TestUpgradeSurvivesLateBodyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lastRead, backgroundRead := make(chan struct{}), make(chan struct{})
		up := upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.Copy(c, c) })
		r := newFixture(t, upgradePolicy, hosts{"up": up}, func(c *gateway.Config) {
			c.Wrap = func(next http.RoundTripper) http.RoundTripper { return bodyHolder{next, lastRead} }
		})
		l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		s := gateway.NewServer(r.gateway, slog.New(slog.DiscardHandler))
		s.Protocols.SetUnencryptedHTTP2(false) // detecting it takes a read of its own
		go s.Serve(l)
		defer s.Close()
		c, theirs := net.Pipe()
		defer c.Close()
		l.conns <- &heldConn{Conn: pipeConn{theirs}, resume: backgroundRead}

		sendAndWait(c, withLength+"payload")
		close(lastRead)
		synctest.Wait()
		close(backgroundRead)
		wantEcho(t, c, wantRawStatus(t, c, http.StatusSwitchingProtocols), "ping")
	})
}

// With two upstreams, the body is sent from the retry buffer.
func TestUpgradeWithBufferedBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.Copy(c, c) })
		r := newFixture(t, `routes: {all: {upstreams: ["http://a", "http://b"], limits: []}}`, hosts{"a": up, "b": up})
		c, err := r.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		sendAndWait(c, withLength+"payload")
		wantEcho(t, c, wantRawStatus(t, c, http.StatusSwitchingProtocols), "ping")
	})
}

// earlyUpgradeUpstream switches protocols before it reads the request body.
func earlyUpgradeUpstream(t *testing.T, handle func(c net.Conn, in io.Reader)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		handle(c, rw)
	})
}

// After an early 101, the body still precedes the tunnel, and the route's limits apply to it.
func TestEarlyUpgradeWaitsForBody(t *testing.T) {
	echo := func(n int64) func(net.Conn, io.Reader) {
		return func(c net.Conn, in io.Reader) {
			all, _ := io.ReadAll(io.LimitReader(in, n))
			_, _ = c.Write(all)
		}
	}
	const chunks = "7\r\npayload\r\n0\r\n\r\n"
	for _, test := range []struct {
		name, head, body string
		upstream         func(net.Conn, io.Reader)
		status           int
	}{
		{"known length", withLength, "payload", echo(7 + 4), 101},
		{"chunked", withChunks, chunks, echo(int64(len(chunks)) + 4), 101},
		{"malformed", withChunks, "x\r\n", echo(100), 400},
		{"stalled client", withLength, "pay", echo(100), 408},
		{"too large", withChunks, "11\r\n" + strings.Repeat("x", 17) + "\r\n0\r\n\r\n", echo(100), 413},
		{"closed upstream", withLength, "pay", func(net.Conn, io.Reader) {}, 502},
		{"stalled upstream", withLength, "payload", nil, 504},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if test.upstream == nil {
					test.upstream = func(net.Conn, io.Reader) { <-t.Context().Done() }
				}
				r := newFixture(t, upgradePolicy, hosts{"up": earlyUpgradeUpstream(t, test.upstream)})
				c, err := r.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				sendAndWait(c, test.head)
				sendAndWait(c, test.body)
				if in := wantRawStatus(t, c, test.status); test.status == http.StatusSwitchingProtocols {
					wantEcho(t, c, in, test.body+"ping")
				}
			})
		})
	}
}

// A client that disconnects during the 101 gets no second response.
func TestNoResponseOnHijackedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, upgradePolicy, hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.Copy(c, c) })})
		c, err := r.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		sendAndWait(c, upgradeHead+"\r\n")
		_ = c.Close()
		synctest.Wait()
		if log := r.log.String(); strings.Contains(log, "hijacked") || strings.Contains(log, "upstream request failed") {
			t.Errorf("the log is %s", log)
		}
	})
}
