package redis_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/transport/redis"
)

// stopBeside connects a client to a new server, lets it send a command whose answer it does not read yet, and stops the server.
// The returned channel is closed when Shutdown has returned.
func stopBeside(t *testing.T) (*client, <-chan struct{}) {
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

// A client that reads nothing delays a stop only by some seconds.
func TestShutdownBesideStuckClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, stopped := stopBeside(t)
		select {
		case <-stopped:
		case <-time.After(4 * time.Second):
			t.Error("Shutdown still waits after 4 s")
		}
	})
}

// A client that reads late gets its answers. The server reads what the client has sent meanwhile before it closes the connection,
// because unread data would make TCP reset it. These commands get no answer.
func TestShutdownBesideLateClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, stopped := stopBeside(t)
		time.Sleep(time.Second)
		if got := c.read(); got != "PONG" {
			t.Errorf("PING is answered %v", got)
		}
		c.write(strings.Repeat(encode("PING"), 10_000))
		if err, _ := c.read().(error); !errors.Is(err, io.EOF) {
			t.Errorf("after the answer: %v, want io.EOF", err)
		}
		<-stopped
	})
}
