//go:build !purego

package stream

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

const (
	method  = "/test.Test/Talk"
	largest = 1 << 20
	idle    = 10 * time.Second
	wait    = 3 * time.Second
)

func config() Config { return Config{MaxMessage: largest, Idle: idle, Wait: wait} }

// pipe returns the ends of a connection. The argument holds is the size of its buffer for each direction, in bytes.
func pipe(t testing.TB, holds int) (client, server net.Conn) {
	t.Helper()
	l := bufconn.Listen(holds)
	defer l.Close()
	dialed := make(chan net.Conn)
	go func() {
		conn, _ := l.Dial()
		dialed <- conn
	}()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return <-dialed, server
}

// join returns the ends of a stream on a new connection. The argument holds is the buffer size, as for pipe.
func join(t testing.TB, holds int) (client, server *Conn) {
	t.Helper()
	c, s := pipe(t, holds)
	return openOn(t, c, s)
}

// openOn returns the two ends of a stream on a connection. Both are closed when the test ends.
func openOn(t testing.TB, client, server net.Conn) (*Conn, *Conn) {
	t.Helper()
	c := Open(client, "b", method, config())
	s, other, err := Accept(server, config())
	if s == nil {
		t.Fatalf("Accept: %v, %v, want the stream", other, err)
	}
	t.Cleanup(func() { c.Abort(errGone); s.Abort(errGone) })
	return c, s
}

// echo returns every message to its sender until Receive or Send fails, and ends the stream with that error.
func echo(c *Conn) {
	for {
		b, err := c.Receive()
		if err == nil {
			err = c.Send(b)
		}
		if err != nil {
			c.End(err)
			return
		}
	}
}

// Messages of all sizes arrive unchanged, however the connection splits them.
func TestRoundTrip(t *testing.T) {
	testtier.Slow(t)
	for _, holds := range []int{3, 1 << 10, 1 << 18} {
		bubble.Test(t, func(t *testing.T) {
			c, s := join(t, holds)
			if s.Method() != method {
				t.Errorf("Method: %q, want %q", s.Method(), method)
			}
			go echo(s)
			for _, size := range []int{0, 1, 5, 1000, 0, ahead, portion - header - prefix, portion, 3*portion + 1, largest, 7} {
				want := bytes.Repeat([]byte{byte(size), 1, 2}, size/3+1)[:size]
				go func() {
					if err := c.Send(want); err != nil {
						t.Errorf("Send of %d bytes: %v", size, err)
					}
				}()
				if got, err := c.Receive(); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("%d bytes came back as %d, %v", size, len(got), err)
				}
			}
		})
	}
}

// counted counts the reads and writes of a connection.
type counted struct {
	net.Conn
	reads, writes atomic.Int64
}

func (c *counted) Read(b []byte) (int, error) {
	c.reads.Add(1)
	return c.Conn.Read(b)
}

func (c *counted) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// A round trip allocates nothing. A small message takes one write and one read.
func TestMessageCost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := pipe(t, 1<<20)
		count := &counted{Conn: client}
		c, s := openOn(t, count, server)
		message := make([]byte, 1000)
		trip := func() {
			err := c.Send(message)
			in, err1 := s.Receive()
			err2 := s.Send(in)
			if _, err3 := c.Receive(); err != nil || err1 != nil || err2 != nil || err3 != nil {
				t.Fatal(err, err1, err2, err3)
			}
		}
		trip()
		synctest.Wait() // until settings are acknowledged
		trip()
		reads, writes := count.reads.Load(), count.writes.Load()
		const runs = 100
		if got := testing.AllocsPerRun(runs-1, trip); got > 0 {
			t.Errorf("a round trip allocates %v times, want none", got)
		}
		if reads, writes = count.reads.Load()-reads, count.writes.Load()-writes; reads != runs || writes != runs {
			t.Errorf("%d round trips take %d reads and %d writes", runs, reads, writes)
		}
		message = make([]byte, 4*portion)
		trip()
		if got := testing.AllocsPerRun(runs, trip); got > 0 {
			t.Errorf("a round trip of a large message allocates %v times, want none", got)
		}
		message = message[:1]
		if trip(); cap(c.long) > portion || cap(s.long) > portion {
			t.Errorf("%d and %d bytes are kept after a large message", cap(c.long), cap(s.long))
		}
	})
}

// The client receives the status that the server passes to End.
func TestEnd(t *testing.T) {
	long := strings.Repeat("%", 2*maxText)
	for _, test := range []struct{ err, want error }{
		{nil, io.EOF},
		{errors.New("odd"), status.Error(codes.Unknown, "odd")},
		{status.Error(codes.NotFound, ""), status.Error(codes.NotFound, "")},
		{status.Error(codes.Aborted, "100% größer,\n%41\x00 "), status.Error(codes.Aborted, "100% größer,\n%41\x00 ")},
		{status.Error(codes.Aborted, long), status.Error(codes.Aborted, long[:maxText])},
	} {
		bubble.Test(t, func(t *testing.T) {
			c, s := join(t, 1<<16)
			began := time.Now()
			go func() {
				time.Sleep(time.Second)
				c.Abort(errGone)
			}()
			go s.End(test.err)
			for range 2 {
				if _, err := c.Receive(); err == nil || err.Error() != test.want.Error() {
					t.Errorf("End(%v): the client receives %v, want %v", test.err, err, test.want)
				}
			}
			<-s.gone
			if took := time.Since(began); took != time.Second {
				t.Errorf("the server closed the connection after %v, want 1s, when the client did", took)
			}
		})
	}
}

// If the client does not close the connection after End, the server does so after Config.Wait, even if the client goes on
// sending.
func TestEndWaits(t *testing.T) {
	for _, says := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			c, s := join(t, 100)
			go func() {
				for says && c.Send(make([]byte, 1000)) == nil {
					time.Sleep(time.Millisecond)
				}
			}()
			began := time.Now()
			s.End(status.Error(codes.Aborted, strings.Repeat("x", 500)))
			if took := time.Since(began); took != wait {
				t.Errorf("End took %v, want %v", took, wait)
			}
		})
	}
}

// Abort ends calls in progress at once, with the argument of its first call.
func TestAbort(t *testing.T) {
	why := errors.New("enough")
	for name, begin := range map[string]func(*Conn) error{
		"while the peer reads nothing": func(c *Conn) error {
			for {
				if err := c.Send(make([]byte, 1000)); err != nil {
					return err
				}
			}
		},
		"while the peer has no room": func(c *Conn) error {
			c.room.conn = 0
			return c.Send(nil)
		},
		"while the peer sends nothing": func(c *Conn) error {
			_, err := c.Receive()
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				client, server := pipe(t, 1000)
				defer server.Close()
				c := Open(client, "b", method, config())
				ended := make(chan error)
				go func() { ended <- begin(c) }()
				synctest.Wait()
				c.Abort(why)
				c.Abort(errGone)
				if err := <-ended; !errors.Is(err, why) {
					t.Errorf("it ended with %v, want %v", err, why)
				}
				if _, err := c.Receive(); !errors.Is(err, why) {
					t.Errorf("Receive afterwards: %v, want %v", err, why)
				}
				if err := c.Send(nil); !errors.Is(err, why) {
					t.Errorf("Send afterwards: %v, want %v", err, why)
				}
				if c.watch.timer != nil {
					t.Error("the peer is still watched")
				}
			})
		})
	}
}

// A stream's windows never run out, because each end extends them in time.
func TestWindows(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, s := join(t, 1<<16)
		synctest.Wait()
		const left = 1 << 20
		for _, end := range []*Conn{c, s} { // as if much had been sent already
			end.room.stream, end.room.conn = left, left
			end.taken = largestWindow/2 - left/2
		}
		go echo(s)
		for i := range 30 {
			if err := c.Send(make([]byte, left/10)); err != nil {
				t.Fatalf("Send %d: %v", i, err)
			}
			if _, err := c.Receive(); err != nil {
				t.Fatalf("Receive %d: %v", i, err)
			}
		}
	})
}

// A peer that reacts to Abort may end the stream before the connection has closed. The reason is still that of Abort.
func TestAbortOutranksEndOfStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client, server := pipe(t, 1000)
		defer server.Close()
		c, why := Open(client, "b", method, config()), errors.New("enough")
		c.Abort(why)
		c.over = io.EOF
		if _, err := c.Receive(); !errors.Is(err, why) {
			t.Errorf("got %v, expected %v", err, why)
		}
	})
}
