package surge

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	maxIdleConns = 1024            // per gateway; further ones are closed
	maxIdleTime  = 5 * time.Second // far below a gateway's idle timeout
)

// A client calls one gateway. It shares the CPU with the nodes, so it avoids the goroutines of http.Transport. It never
// retries, and is safe for concurrent use.
type client struct {
	addr    string
	timeout time.Duration // in addition to a stream's duration
	idle    chan *conn
}

// A conn is a keep-alive connection.
type conn struct {
	net.Conn
	in       *bufio.Reader
	lastUsed time.Time
}

func (c *client) request(call *Call) []byte {
	const body = `{"model":"mock","stream":true,"messages":[{"role":"user","content":"Describe a water wheel."}]}`
	if call.Kind == Plain {
		return fmt.Appendf(nil, "GET /plain HTTP/1.1\r\nHost: %s\r\nX-User: p%d\r\n\r\n", c.addr, call.user)
	}
	return fmt.Appendf(nil,
		"POST /v1/chat/completions HTTP/1.1\r\nHost: %s\r\nX-User: u%d\r\nX-Org: t%d\r\nX-Mock-User: %d\r\nX-Mock-Stream: %dms\r\n"+
			"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", c.addr, call.user, call.user%teams,
		call.user, call.stream.Milliseconds(), len(body), body)
}

// send makes the call, reads the whole response, and sets call's Latency, Status and RetryAfter.
func (c *client) send(ctx context.Context, call *Call) error {
	began := time.Now()
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	reusable := false
	stop := context.AfterFunc(ctx, func() { c.release(conn, false) })
	defer func() { c.release(conn, stop() && reusable) }()
	_ = conn.SetDeadline(began.Add(c.timeout + call.stream)) // if it fails, so does the write
	if _, err := conn.Write(c.request(call)); err != nil {
		return err
	}
	response, err := http.ReadResponse(conn.in, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	call.Latency = time.Since(began)
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return err
	}
	call.Status, call.RetryAfter, reusable = response.StatusCode, response.Header.Get("Retry-After") != "", !response.Close
	return nil
}

// connect returns an idle connection, or a new one.
func (c *client) connect(ctx context.Context) (*conn, error) {
	for {
		select {
		case idle := <-c.idle:
			if time.Since(idle.lastUsed) < maxIdleTime {
				return idle, nil
			}
			c.release(idle, false)
		default:
			dialed, err := (&net.Dialer{Timeout: c.timeout, KeepAlive: -1}).DialContext(ctx, "tcp", c.addr)
			if err != nil {
				return nil, err
			}
			return &conn{Conn: dialed, in: bufio.NewReader(dialed)}, nil
		}
	}
}

// release keeps conn for another call, or closes it.
func (c *client) release(conn *conn, reusable bool) {
	if reusable {
		conn.lastUsed = time.Now()
		select {
		case c.idle <- conn:
			return
		default:
		}
	}
	_ = conn.Close() // no call needs it
}

// close closes the idle connections. No call may be in flight.
func (c *client) close() {
	for len(c.idle) > 0 {
		c.release(<-c.idle, false)
	}
}
