// Package caller tells whether the caller of an operation still waits for its result.
//
// A caller that has given up may have repeated the operation elsewhere, and gone on to others. So an
// operation that could undo those first reads the state that it depends on, then calls Confirm, and
// then writes only if that state is unchanged.
//
// A context alone cannot tell: a server that reads a request after a stall cancels it only some time
// after it has started the handler. Servers add what they know with WithProbe.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package caller

import (
	"context"
	"fmt"
	"time"
)

// ErrGone means that the caller has closed its connection. It wraps context.Canceled.
var ErrGone = fmt.Errorf("%w: the client closed its connection; keep it open until the response arrives", context.Canceled)

type probeKey struct{}

// WithProbe returns a context for which Confirm calls probe. The probe returns an error if the caller
// left before it was called. It may block until its context ends.
func WithProbe(ctx context.Context, probe func(context.Context) error) context.Context {
	return context.WithValue(ctx, probeKey{}, probe)
}

// Outlive is context.WithoutCancel, except that Confirm still fails once the caller of ctx has left.
func Outlive(ctx context.Context) context.Context {
	return WithProbe(context.WithoutCancel(ctx), func(context.Context) error { return Confirm(ctx) })
}

// Detach is context.WithoutCancel for work that has no caller, so that Confirm succeeds.
func Detach(ctx context.Context) context.Context { return WithProbe(context.WithoutCancel(ctx), nil) }

// Confirm returns nil if the caller of ctx still waited when Confirm was called. Otherwise it
// returns ctx's error, or that of the probe.
func Confirm(ctx context.Context) error {
	if probe, _ := ctx.Value(probeKey{}).(func(context.Context) error); probe != nil {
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
