package flood

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// HTTP calls POST /v1/check over HTTP/1.1. It opens all connections first, and closes them at the end.
func HTTP(ctx context.Context, l Load) Tally {
	c, err := Open(ctx, l)
	if err != nil {
		var failed counts
		failed.addError(err)
		return failed.tally(l.For)
	}
	defer c.Close()
	return c.Ask(ctx, l)
}

// A Crowd is a pool of HTTP/1.1 connections to one node.
type Crowd struct {
	addr     string
	requests [][]byte
	clients  []*client
}

// A client is one connection. It is opened again if it breaks.
type client struct {
	addr string
	conn net.Conn // nil if the connection must be opened
	in   *bufio.Reader
	next int // index of its next request
}

// Open opens l.Conns connections to l.Addr. They share one set of requests with l.Items checks
// each, so the key count does not depend on how many are in use.
func Open(ctx context.Context, l Load) (*Crowd, error) {
	c := &Crowd{addr: l.Addr, requests: make([][]byte, min(l.Conns, 1000))}
	for i := range c.requests {
		c.requests[i] = l.httpRequest(i)
	}
	for i := range l.Conns {
		one := &client{addr: l.Addr, next: i}
		if err := one.open(ctx); err != nil {
			c.Close()
			return nil, fmt.Errorf("connection %d of %d: %w", i, l.Conns, err)
		}
		c.clients = append(c.clients, one)
	}
	return c, nil
}

// Close closes the connections.
func (c *Crowd) Close() {
	for _, one := range c.clients {
		one.close()
	}
}

// Ask sends requests on the first l.Conns connections for l.For, and waits for their responses or
// timeouts. It must not be called concurrently.
func (c *Crowd) Ask(ctx context.Context, l Load) Tally {
	var due chan struct{}
	if l.Rate > 0 {
		due = make(chan struct{}) // unbuffered: a request is skipped if no connection is free
	}
	free := c.clients[:min(l.Conns, len(c.clients))]
	l.Conns = len(free) + 1 // the last worker paces the others
	return l.run(ctx, func(ctx context.Context, id int, results *counts) {
		if id < len(free) {
			free[id].run(ctx, c.requests, l.Wait, due, results)
		} else if due != nil {
			l.pace(ctx, due, results)
		}
	})
}

// pace offers l.Rate requests per second to free connections.
func (l Load) pace(ctx context.Context, due chan<- struct{}, c *counts) {
	p := loadgen.Pacer{Began: time.Now(), For: l.For, Schedule: inTicks(l.Rate)}
	for p.Next(ctx) {
		c.offered.Add(1)
		select {
		case due <- struct{}{}:
		default:
			c.unsent.Add(1)
		}
	}
}

// run sends a request whenever one is due, or in a closed loop if due is nil.
func (o *client) run(ctx context.Context, requests [][]byte, wait time.Duration, due <-chan struct{}, c *counts) {
	for ctx.Err() == nil {
		if o.conn == nil {
			if err := o.open(ctx); err != nil {
				if ctx.Err() == nil {
					c.addError(err)
					time.Sleep(100 * time.Millisecond) // a real client would wait too
				}
				continue
			}
		}
		if due != nil {
			select {
			case <-due:
			case <-ctx.Done():
				return
			}
		} else {
			c.offered.Add(1)
		}
		o.next += 31 // so that connections do not all use the same request
		o.send(requests[o.next%len(requests)], wait, c)
	}
}

func (o *client) send(request []byte, wait time.Duration, c *counts) {
	status, err := 0, o.conn.SetDeadline(time.Now().Add(wait))
	if err == nil {
		_, err = o.conn.Write(request)
	}
	if err == nil {
		status, err = readResponse(o.in)
	}
	var slow net.Error
	switch {
	case err == nil && (status == 200 || status == 429):
		c.add(good, false)
	case err == nil && status == 503:
		c.add(shed, false)
	case err == nil:
		c.addError(fmt.Errorf("status %d", status))
	case errors.As(err, &slow) && slow.Timeout():
		c.late.Add(1)
		o.close()
	default:
		c.addError(err)
		o.close()
	}
}

func (o *client) open(ctx context.Context) error {
	conn, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", o.addr)
	if err != nil {
		return err
	}
	o.conn, o.in = conn, bufio.NewReaderSize(conn, 1<<10)
	return nil
}

func (o *client) close() {
	if o.conn != nil {
		_ = o.conn.Close()
		o.conn = nil
	}
}

func (l Load) httpRequest(i int) []byte {
	var body strings.Builder
	body.WriteString(`{"checks":[`)
	for k := range max(l.Items, 1) {
		if k > 0 {
			body.WriteByte(',')
		}
		fmt.Fprintf(&body, `{"key":"client %d %d","limit":"1000000/s"}`, i, k)
	}
	body.WriteString("]}")
	return fmt.Appendf(nil,
		"POST /v1/check HTTP/1.1\r\nHost: noria\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
		body.Len(), body.String())
}

// readResponse reads a response with a Content-Length, and returns its status.
func readResponse(in *bufio.Reader) (status int, err error) {
	length := 0
	for first := true; ; first = false {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		switch {
		case first:
			if len(line) < 12 {
				return 0, fmt.Errorf("status line %q", line)
			}
			if status, err = strconv.Atoi(string(line[9:12])); err != nil {
				return 0, err
			}
		case len(bytes.TrimSpace(line)) == 0:
			_, err = in.Discard(length)
			return status, err
		case bytes.HasPrefix(line, []byte("Content-Length: ")):
			if length, err = strconv.Atoi(string(bytes.TrimSpace(line[16:]))); err != nil {
				return 0, err
			}
		}
	}
}
