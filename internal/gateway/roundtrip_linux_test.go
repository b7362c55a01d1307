package gateway

import (
	"io"
	"net"
	"testing"
	"time"
)

// An upstream that reads what a socket has buffered makes progress, although no write completes.
func TestBufferedUploadMakesProgress(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	upstream, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer upstream.Close()
	go func() { _, _ = c.Write(make([]byte, 64<<20)) }() // until c is closed
	trip := &roundTrip{conn: c, sent: largeBody + 1, generation: &generation{host: &hostConnections{timeout: time.Hour}}}
	trip.timer = time.AfterFunc(time.Hour, func() {})
	defer trip.timer.Stop()
	progresses := func() bool {
		before := time.Now()
		trip.onTimer()
		return !trip.progressAt.Before(before)
	}
	trip.progressAt = time.Now()
	_ = upstream.SetReadDeadline(time.Now().Add(time.Minute))
	for !progresses() {
		if _, err := io.CopyN(io.Discard, upstream, 4<<10); err != nil {
			t.Fatalf("no progress was seen: %v", err)
		}
	}
	for deadline := time.Now().Add(time.Minute); progresses(); {
		if time.Now().After(deadline) {
			t.Fatal("an upstream that has stopped reading still makes progress")
		}
	}
}
