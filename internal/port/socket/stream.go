package socket

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// ServeStream runs serve, the handler of ctx's stream, and returns its error. It runs watch concurrently
// until serve returns or the stream ends. An error from watch becomes the stream's status and
// Serve's result. ctx is then canceled, and serve can no longer send or receive.
//
// Serve waits for watch before it returns or propagates a panic.
func ServeStream(ctx context.Context, watch func(ctx context.Context) error, serve func() error) (err error) {
	watched, stop := context.WithCancel(ctx)
	watchErr := make(chan error, 1)
	go func() {
		err := watch(watched)
		if err != nil {
			abort(ctx, err)
		}
		watchErr <- err
	}()
	defer func() {
		stop()
		if reason := <-watchErr; reason != nil {
			err = reason
		}
	}()
	return serve()
}

// abort ends ctx's stream with err's status, which grpc.ServerStream cannot do. gRPC's internal
// WriteStatus is safe to call at any time, and the first status wins. TestServe fails if gRPC
// removes it.
func abort(ctx context.Context, err error) {
	if s, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ WriteStatus(s *status.Status) error }); ok {
		_ = s.WriteStatus(status.Convert(err)) // fails only if the connection has ended
	}
}
