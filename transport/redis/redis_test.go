package redis_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/redis"
)

// A pipe is an in-memory listener.
type pipe chan net.Conn

func (p pipe) Accept() (net.Conn, error) {
	c, open := <-p
	if !open {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (p pipe) Close() error   { return nil }
func (p pipe) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 6379} }

// A client is a minimal RESP client.
type client struct {
	t    *testing.T
	conn net.Conn
	from *bufio.Reader
}

// serve serves a node until the test ends, and returns a function that connects to it.
func serve(t *testing.T, l capability.Limiter, config redis.Config) func() *client {
	t.Helper()
	config.Meter, _ = l.(capability.Meter)
	s, conns, ended := redis.New(l, config), make(pipe), make(chan error, 1)
	go func() { ended <- s.Serve(conns) }()
	t.Cleanup(func() {
		s.Shutdown(context.Background())
		close(conns)
		if err := <-ended; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return func() *client {
		near, far := net.Pipe()
		conns <- far
		t.Cleanup(func() { near.Close() })
		return &client{t: t, conn: near, from: newReader(near)}
	}
}

func newReader(c net.Conn) *bufio.Reader { return bufio.NewReader(c) }

func encode(words ...string) string {
	b := fmt.Sprintf("*%d\r\n", len(words))
	for _, w := range words {
		b += fmt.Sprintf("$%d\r\n%s\r\n", len(w), w)
	}
	return b
}

// do sends line, split at spaces, plus more, and returns the reply.
func (c *client) do(line string, more ...string) any {
	c.t.Helper()
	c.write(encode(append(strings.Fields(line), more...)...))
	return c.read()
}

func (c *client) write(text string) {
	c.t.Helper()
	if _, err := io.WriteString(c.conn, text); err != nil {
		c.t.Error(err) // not Fatal, as some tests write in another goroutine
	}
}

// read returns a reply: an int64, string, "-"-prefixed error, bool, nil or list.
func (c *client) read() any {
	c.t.Helper()
	line, err := c.from.ReadString('\n')
	if err != nil {
		return err
	}
	text := strings.TrimSuffix(line[1:], "\r\n")
	n, _ := strconv.ParseInt(text, 10, 64)
	switch line[0] {
	case '+':
		return text
	case '-':
		return "-" + text
	case ':':
		return n
	case '#':
		return text == "t"
	case '_':
		return nil
	case '$':
		if n < 0 {
			return nil
		}
		b := make([]byte, n+2)
		if _, err := io.ReadFull(c.from, b); err != nil {
			c.t.Fatal(err)
		}
		return string(b[:n])
	case '*', '%':
		if line[0] == '%' {
			n *= 2
		}
		list := []any{}
		for range n {
			list = append(list, c.read())
		}
		return list
	}
	c.t.Fatalf("a reply begins with %q", line)
	return nil
}

func numbers(all ...int64) (list []any) {
	for _, n := range all {
		list = append(list, n)
	}
	return list
}

// The model is redis-cell's GCRA in whole nanoseconds. With several nodes fewer fields are
// compared, because cached denials have stale levels.
func TestThrottleMatchesRedisCell(t *testing.T) {
	testtier.Slow(t)
	t.Run("one node", func(t *testing.T) { compareWithCell(t, 5, "a") })
	t.Run("three nodes", func(t *testing.T) { compareWithCell(t, 2, "a", "b", "c") })
}

// compareWithCell compares the leading numbers of each reply with redis-cell's.
func compareWithCell(t *testing.T, first int, nodes ...string) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, nodes...)
		var clients []*client
		for _, name := range c.Names() {
			clients = append(clients, serve(t, c.Node(name), redis.Config{})())
		}
		random := rand.New(rand.NewPCG(1, 2))
		type limit struct {
			burst, count, period int64
			model                cell
		}
		limits := make([]limit, 25)
		for i := range limits {
			l := limit{burst: random.Int64N(20), count: 1 + random.Int64N(50), period: 1 + random.Int64N(10)}
			l.period *= l.count // redis-cell rounds the time for one token, Noria does not
			if i%2 == 0 {
				l.period = 1 // for these limits, there is nothing to round
				l.count = []int64{1, 2, 5, 10, 40}[i%5]
			}
			l.model = cell{interval: l.period * int64(time.Second) / l.count, burst: l.burst + 1}
			limits[i] = l
		}
		for range 60 {
			time.Sleep(time.Duration(random.Int64N(int64(3 * time.Second))))
			pipeline, wants := "", [][]any{}
			for range 1 + random.IntN(2*len(limits)) {
				i := random.IntN(len(limits))
				l := &limits[i]
				quantity := random.Int64N(l.burst/2 + 3)
				pipeline += encode(strings.Fields(fmt.Sprintf("CL.THROTTLE user:%d %d %d %d %d",
					i, l.burst, l.count, l.period, quantity))...)
				wants = append(wants, l.model.throttle(time.Now().UnixNano(), quantity))
			}
			c := clients[random.IntN(len(clients))]
			go c.write(pipeline)
			for i, want := range wants {
				if diff := cmp.Diff(want[:first], c.read().([]any)[:first]); diff != "" {
					t.Fatalf("reply %d to (-redis-cell +noria):\n%s\n%s", i, pipeline, diff)
				}
			}
		}
	})
}

// A cell is the state of one key in redis-cell.
type cell struct {
	interval, burst int64
	arrival         int64 // theoretical
}

func (c *cell) throttle(now, quantity int64) []any {
	c.arrival = max(c.arrival, now)
	next := c.arrival + quantity*c.interval
	limited, retry := int64(0), int64(-1)
	if early := next - c.burst*c.interval - now; early > 0 { // a request for 0 tokens is never too early
		limited = 1
		if quantity <= c.burst {
			retry = seconds(early)
		}
	} else {
		c.arrival = next
	}
	ahead := c.arrival - now
	return numbers(limited, c.burst, (c.burst*c.interval-ahead)/c.interval, retry, seconds(ahead))
}

// seconds rounds like redis-cell.
func seconds(ns int64) int64 {
	s := ns / 1e9
	if ns%1e9/1e6 > 0 {
		s++
	}
	return s
}
