// Package stream ends streams of gRPC servers while their handlers run.
//
// This package is part of Noria's engine. Applications do not need it.
package stream

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// Serve calls the function serve and returns its error. That function handles the gRPC stream whose context is ctx.
// Meanwhile Serve runs the function watch in a goroutine. The context of watch ends when serve returns or the stream
// ends. If watch returns an error, the client gets that as the status of the stream, and Serve returns it too. ctx is
// then canceled, and serve can no longer send or receive, as if the client had gone.
//
// Serve waits for watch before it returns or passes on a panic of serve.
func Serve(ctx context.Context, watch func(ctx context.Context) error, serve func() error) (err error) {
	watched, stop := context.WithCancel(ctx)
	cut := make(chan error, 1)
	go func() {
		err := watch(watched)
		if err != nil {
			cutOff(ctx, err)
		}
		cut <- err
	}()
	defer func() {
		stop()
		if reason := <-cut; reason != nil {
			err = reason
		}
	}()
	return serve()
}

// cutOff ends the gRPC stream with the context ctx, with the status of err, while its handler runs. The interface
// grpc.ServerStream cannot do that. But gRPC's own stream has a method for it, which gRPC calls when a handler
// returns and when sending or receiving fails. The method may be called at any time and several times; the first
// status counts. TestServe fails if a new version of gRPC removes the method.
func cutOff(ctx context.Context, err error) {
	if s, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ WriteStatus(s *status.Status) error }); ok {
		_ = s.WriteStatus(status.Convert(err)) // an error means that the connection has ended, and the stream with it
	}
}
