package bench

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
)

// A caller asks one target. Its methods are called by many goroutines at once.
type caller interface {
	// ask takes tokens for all of the checks or for none. The argument number identifies the calling worker, which waits for one
	// answer at a time.
	ask(ctx context.Context, number int, checks []nodeapi.Check) loadgen.Outcome

	// close ends the requests in progress.
	close()
}

// callerOf returns the caller for t.
func (c *Config) callerOf(t Target) caller {
	switch {
	case t.Conn == nil:
		return unaryCaller{nodeapi.HTTP{Client: t.HTTP, URL: t.URL}, kindOfHTTP}
	case c.Stream:
		return newStreamCaller(t.Conn, c.Concurrency)
	}
	return unaryCaller{nodeapi.GRPC{Conn: t.Conn}, func(err error) string { return status.Code(err).String() }}
}

// A unaryCaller makes one call or POST for each request.
type unaryCaller struct {
	client nodeapi.Client
	kindOf func(error) string // returns a short description, which is the same for all errors of a kind
}

// ask implements caller.
func (c unaryCaller) ask(ctx context.Context, _ int, checks []nodeapi.Check) loadgen.Outcome {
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

// close implements caller.
func (c unaryCaller) close() { c.client.Close() }

// kindOfHTTP returns the kind of an error of the HTTP API.
func kindOfHTTP(err error) string {
	var answer *nodeapi.StatusError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "DeadlineExceeded"
	case !errors.As(err, &answer):
		return "Unavailable"
	case answer.Err != nil:
		return fmt.Sprintf("status %d without JSON", answer.Code)
	}
	return answer.Status
}
