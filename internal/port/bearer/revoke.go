package bearer

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/internal/port/socket"
)

// revokeGrace is how long a revoked stream may keep responding to requests already read.
const revokeGrace = 5 * time.Second

type revokedKey struct{}

// Revoked returns a context that ends when the token of ctx's stream is removed, or never if no
// token admitted it. Its cause is the gRPC status to return. The handler should finish the requests
// already read and return promptly, or the stream is aborted.
func Revoked(ctx context.Context) context.Context {
	if revoked, ok := ctx.Value(revokedKey{}).(context.Context); ok {
		return revoked
	}
	return context.Background()
}

// A revocable is a stream with the context that Revoked needs.
type revocable struct {
	grpc.ServerStream
	ctx context.Context //nolint:containedctx // grpc.ServerStream has one
}

// Context implements grpc.ServerStream.
func (r revocable) Context() context.Context { return r.ctx }

// serveStream calls next for a stream that g admits, and ends the stream when g would no longer admit it.
func (g Guard) serveStream(under grpc.ServerStream, method string, open []string, next func(grpc.ServerStream) error) error {
	ctx := under.Context()
	if err := g.admit(ctx, method, open); err != nil {
		return err
	}
	revoked, revoke := context.WithCancelCause(context.WithoutCancel(ctx))
	defer revoke(nil)
	watch := func(ctx context.Context) error {
		err := g.awaitRevocation(ctx, method, open)
		if err == nil {
			return nil
		}
		revoke(err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(revokeGrace):
			return err
		}
	}
	return socket.ServeStream(ctx, watch, func() error {
		return next(revocable{under, context.WithValue(ctx, revokedKey{}, revoked)})
	})
}

// awaitRevocation blocks until g stops admitting the call, and returns why. It returns nil when ctx ends.
func (g Guard) awaitRevocation(ctx context.Context, method string, open []string) error {
	for {
		// Get the channels first, so that no change between the check and the wait is missed.
		tokens, admin := g.Tokens.replaced(), g.Admin.replaced()
		if err := g.admit(ctx, method, open); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tokens:
		case <-admin:
		}
	}
}
