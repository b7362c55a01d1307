package ctl

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
)

const (
	// streamIdleTimeout is longer than two heartbeats.
	streamIdleTimeout = 25 * time.Second

	// maxLineBytes fits a state with 100 members and 50 long keys.
	maxLineBytes = 4 << 20
)

var errStreamIdle = errors.New("stopped responding")

// A streamMessage is a server-sent event. Its name, event, determines which other field is set.
type streamMessage struct {
	event  string
	state  console.State
	events []console.Told
	lost   int
}

// follow passes each message of an admin stream to handle. It returns the error of ctx or handle,
// or why the stream ended.
func (c *Client) follow(ctx context.Context, path string, handle func(streamMessage) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	alarm := time.AfterFunc(c.Timeout, func() { cancel(errStreamIdle) })
	defer alarm.Stop()
	web, r, err := c.newRequest(ctx, path)
	if err != nil {
		return err
	}
	res, err := web.Do(r)
	if err != nil {
		return c.streamError(ctx, err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		body, err := io.ReadAll(io.LimitReader(res.Body, 64<<10))
		if err != nil {
			return c.streamError(ctx, err)
		}
		return c.statusError(reply{res.StatusCode, res.Status, body})
	}
	lines := bufio.NewScanner(res.Body)
	lines.Buffer(nil, maxLineBytes)
	var s streamMessage
	for alarm.Reset(streamIdleTimeout); lines.Scan(); alarm.Reset(streamIdleTimeout) {
		name, data, _ := bytes.Cut(lines.Bytes(), []byte(": "))
		switch string(name) {
		case "event":
			s = streamMessage{event: string(data)}
		case "data":
			if err := s.decode(data); err != nil {
				return &cli.Exit{
					Status: cli.StatusUnreachable, Err: fmt.Errorf("the service at %s is not a node's admin port: %w", c.Admin, err),
				}
			}
			if err := handle(s); err != nil {
				return err
			}
		}
	}
	if err := lines.Err(); err != nil {
		return c.streamError(ctx, err)
	}
	return &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("node at %s: stream closed by the node", c.Admin)}
}

func (s *streamMessage) decode(data []byte) error {
	switch s.event {
	case "state":
		return json.Unmarshal(data, &s.state)
	case "events":
		return json.Unmarshal(data, &s.events)
	case "lost":
		return json.Unmarshal(data, &s.lost)
	}
	return nil
}

func (c *Client) streamError(ctx context.Context, err error) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errStreamIdle):
		err = errStreamIdle
	case cause != nil:
		return cause
	}
	if inner := errors.Unwrap(err); inner != nil {
		err = inner // drops the URL; the wrapper adds the address
	}
	return cli.AdminUnreachable(c.Admin, err)
}

func isRetryable(err error) bool {
	var e *cli.Exit
	return errors.As(err, &e) && e.Status == cli.StatusUnreachable
}

// followWithRetry reconnects with backoff until handle fails, an error is permanent, or ctx ends,
// which returns nil. It calls onDown before each retry.
func (c *Client) followWithRetry(
	ctx context.Context, path string, handle func(streamMessage) error, onDown func(err error, wait time.Duration) error,
) error {
	const least, most = 500 * time.Millisecond, 5 * time.Second
	wait := least
	for {
		err := c.follow(ctx, path, func(s streamMessage) error {
			wait = least
			return handle(s)
		})
		if ctx.Err() != nil {
			return nil //nolint:nilerr // cancellation is a normal exit
		}
		if !isRetryable(err) {
			return err
		}
		if err := onDown(err, wait); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
		wait = min(2*wait, most)
	}
}

// followAndReport is followWithRetry that reports outages on stderr. It fails if the first attempt does.
func (c *Client) followAndReport(ctx context.Context, p *cli.Process, path string, handle func(streamMessage) error) error {
	var reached, lost bool
	return c.followWithRetry(ctx, path, func(s streamMessage) error {
		if lost {
			fmt.Fprintln(p.Stderr, "noria: reconnected")
		}
		reached, lost = true, false
		return handle(s)
	}, func(err error, wait time.Duration) error {
		if !reached {
			return err
		}
		lost = true
		fmt.Fprintf(p.Stderr, "noria: %v; retrying in %v\n", err, wait)
		return nil
	})
}
