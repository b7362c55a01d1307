package protocol

import (
	"context"
	"fmt"
	"time"
)

// A caller that has given up an operation may have repeated it elsewhere, and gone on to others. So an
// operation that could undo those first reads the state that it depends on, then calls ConfirmCaller,
// and then writes only if that state is unchanged.
//
// A context alone cannot tell whether the caller still waits: a server that reads a request after a
// stall cancels it only some time after it has started the handler. Servers add what they know with
// WithCallerProbe.

// ErrCallerGone means that the caller has closed its connection. It wraps context.Canceled.
var ErrCallerGone = fmt.Errorf("%w: the client closed its connection; keep it open until the response arrives", context.Canceled)

type callerProbeKey struct{}

// WithCallerProbe returns a context for which ConfirmCaller calls probe. The probe returns an error if the caller
// left before it was called. It may block until its context ends. A nil probe removes
// that of ctx, for work that has no caller.
func WithCallerProbe(ctx context.Context, probe func(context.Context) error) context.Context {
	return context.WithValue(ctx, callerProbeKey{}, probe)
}

// OutliveCaller is context.WithoutCancel, except that ConfirmCaller still fails once the caller of ctx has left.
func OutliveCaller(ctx context.Context) context.Context {
	return WithCallerProbe(context.WithoutCancel(ctx), func(context.Context) error { return ConfirmCaller(ctx) })
}

// ConfirmCaller returns nil if the caller of ctx still waited when ConfirmCaller was called. Otherwise it
// returns ctx's error, or that of the probe.
func ConfirmCaller(ctx context.Context) error {
	if probe, _ := ctx.Value(callerProbeKey{}).(func(context.Context) error); probe != nil {
		if err := probe(ctx); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if end, ok := ctx.Deadline(); ok && !time.Now().Before(end) { // after a stall, its timer may not have run yet
		return context.DeadlineExceeded
	}
	return nil
}
