package socket

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// sockets returns the two ends of a TCP connection. The first one was passed to Direct.
func sockets(t *testing.T) (net.Conn, *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close() })
	return Direct(near), far.(*net.TCPConn)
}

// A slow reader counts as active, and a stopped one does not. After Reset the reader gets an error.
func TestStall(t *testing.T) {
	near, far := sockets(t)
	written := make(chan error, 1)
	go func() {
		_, err := near.Write(make([]byte, 256<<20))
		written <- err
	}()
	var (
		stall Stall
		now   time.Time
		read  = make([]byte, 1<<20)
	)
	sample := func() time.Duration {
		runtime.Gosched()
		now = now.Add(time.Second)
		return stall.Look(tls.Server(near, nil), 1, now)
	}
	if got := sample(); got != 0 {
		t.Errorf("the first sample reports a stall of %v, want 0", got)
	}
	for range 20 {
		for sample() < time.Minute { // until no more data arrives
		}
		if _, err := io.ReadFull(far, read); err != nil {
			t.Fatal(err)
		}
		for sample() > 0 { // until progress is detected; the test hangs if it never is
		}
	}
	if got := stall.Look(near, 2, now); got != 0 {
		t.Errorf("another write waits for %v when it is seen first, want 0", got)
	}
	select {
	case err := <-written:
		t.Fatalf("the write has ended with %v, want it to wait", err)
	default:
	}
	Reset(tls.Server(near, nil))
	if err := <-written; err == nil {
		t.Error("the write went well after Reset, want an error")
	}
	if _, err := io.Copy(io.Discard, far); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the reader got %v, want ECONNRESET", err)
	}
}

// A stalled stream is detected once other streams have read more than maxQueued.
func TestStallOfStream(t *testing.T) {
	near, far := sockets(t)
	go func() { _, _ = near.Write(make([]byte, 256<<20)) }() // data is always waiting, as the reader takes far less
	var (
		now    time.Time
		stream = Stall{Stream: true}
		read   = make([]byte, 1<<20)
	)
	readMore := func() {
		if _, err := io.ReadFull(far, read); err != nil {
			t.Fatal(err)
		}
		now = now.Add(time.Second)
	}
	stream.Look(near, 1, now)
	stream.Look(near, 1, now)
	others := func() uint64 {
		acked, _ := ackedBytes(unwrapTCP(near))
		return acked - stream.first
	}
	for others() <= maxQueued {
		readMore()
		for stream.Look(near, 1, now) > 0 && others() <= maxQueued { // the test hangs if their progress does not count
			runtime.Gosched()
		}
	}
	for stream.Look(near, 1, now) < 10*time.Second { // the test hangs if the stream is never detected
		readMore()
	}
}
