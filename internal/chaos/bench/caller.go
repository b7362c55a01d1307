package bench

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// A caller sends requests to one target. It is safe for concurrent use.
type caller interface {
	// send charges all checks or none. number identifies the worker, which has one request in flight.
	send(ctx context.Context, number int, checks []nodeapi.Check) loadgen.Outcome

	// close ends the requests in progress.
	close()
}

func (c *Config) callerOf(t Target) caller {
	switch {
	case t.Conn == nil:
		return unaryCaller{nodeapi.HTTP{Client: t.HTTP, URL: t.URL}, httpErrorKind}
	case c.Stream:
		return newStreamCaller(t.Conn, c.Concurrency)
	}
	return unaryCaller{nodeapi.GRPC{Conn: t.Conn}, func(err error) string { return status.Code(err).String() }}
}

type unaryCaller struct {
	client nodeapi.Client
	kindOf func(error) string // classifies errors
}

func (c unaryCaller) send(ctx context.Context, _ int, checks []nodeapi.Check) loadgen.Outcome {
	var a nodeapi.Answer
	var err error
	if len(checks) == 1 {
		a, err = c.client.Check(ctx, checks[0])
	} else {
		a, err = c.client.CheckAll(ctx, checks)
	}
	if err != nil {
		return loadgen.Outcome{Err: c.kindOf(err)}
	}
	return loadgen.Outcome{Allowed: a.Allowed, Degraded: a.Degraded()}
}

func (c unaryCaller) close() { c.client.Close() }

func httpErrorKind(err error) string {
	var resp *nodeapi.StatusError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "DeadlineExceeded"
	case !errors.As(err, &resp):
		return "Unavailable"
	case resp.Err != nil:
		return fmt.Sprintf("status %d without JSON", resp.Code)
	}
	return resp.Status
}
