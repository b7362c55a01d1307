package redis_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/redis"
)

// stopWithUnreadReply shuts down a server whose client has a reply pending. The channel closes when
// Shutdown returns.
func stopWithUnreadReply(t *testing.T) (*client, <-chan struct{}) {
	t.Helper()
	s, conns, stopped := redis.New(clustertest.Start(t, "a").Node("a"), redis.Config{}), make(pipe), make(chan struct{})
	go s.Serve(conns) // ends when conns is closed
	near, far := net.Pipe()
	conns <- far
	t.Cleanup(func() { near.Close(); close(conns) })
	c := &client{t: t, conn: near, from: newReader(near)}
	c.write(encode("PING"))
	go func() { s.Shutdown(context.Background()); close(stopped) }()
	return c, stopped
}

func TestShutdownWithStalledClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stopped := stopWithUnreadReply(t)
		select {
		case <-stopped:
		case <-time.After(4 * time.Second):
			t.Error("Shutdown still waits after 4 s")
		}
	})
}

// The server discards later input before closing, to avoid a TCP reset that would drop the reply.
func TestShutdownWithSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, stopped := stopWithUnreadReply(t)
		time.Sleep(time.Second)
		if got := c.read(); got != "PONG" {
			t.Errorf("PING returned %v", got)
		}
		c.write(strings.Repeat(encode("PING"), 10_000))
		if err, _ := c.read().(error); !errors.Is(err, io.EOF) {
			t.Errorf("after the reply: %v, want io.EOF", err)
		}
		<-stopped
	})
}
