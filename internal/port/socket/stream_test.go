package socket_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/internal/testkit/grpctest"
)

// open starts a server and returns a stream that has sent one message.
func open(t *testing.T, handle func(s grpc.ServerStream) error, interceptors ...grpc.StreamServerInterceptor) grpc.ClientStream {
	t.Helper()
	server := grpc.NewServer(grpc.WaitForHandlers(true), grpc.ChainStreamInterceptor(interceptors...),
		grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return handle(s) }))
	conn := grpctest.Dial(t, server)
	s, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/any.Service/Method")
	if err == nil {
		err = s.SendMsg(wrapperspb.Bytes(nil))
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func finalStatus(s grpc.ClientStream) codes.Code {
	for {
		if err := s.RecvMsg(new(wrapperspb.BytesValue)); err != nil {
			return status.Code(err)
		}
	}
}

// An error from watch immediately ends a blocked handler and reaches the client.
func TestServe(t *testing.T) {
	for name, handle := range map[string]func(s grpc.ServerStream) error{
		"that sends": func(s grpc.ServerStream) (err error) {
			for err == nil {
				err = s.SendMsg(wrapperspb.Bytes(make([]byte, 10_000)))
			}
			return err
		},
		"that receives": func(s grpc.ServerStream) (err error) {
			for err == nil {
				err = s.RecvMsg(new(wrapperspb.BytesValue))
			}
			return err
		},
		"that waits": func(s grpc.ServerStream) error { <-s.Context().Done(); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, ended := time.Now(), make(chan error, 1)
				s := open(t, handle, func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
					err := socket.ServeStream(s.Context(), func(context.Context) error {
						time.Sleep(time.Minute)
						return status.Error(codes.Aborted, "enough")
					}, func() error { return next(srv, s) })
					ended <- err
					return err
				})
				if err := <-ended; status.Code(err) != codes.Aborted || time.Since(began) != time.Minute {
					t.Errorf("Serve returns %v after %v, want ABORTED after a minute", err, time.Since(began))
				}
				if got := finalStatus(s); got != codes.Aborted {
					t.Errorf("the client gets %v, want ABORTED", got)
				}
			})
		})
	}
}

// watch ends when the handler returns, and the stream gets the handler's error. A panic reaches the caller of Serve.
func TestServeReturns(t *testing.T) {
	for name, c := range map[string]struct {
		handle func() error
		want   codes.Code
	}{
		"success":      {func() error { return nil }, codes.OK},
		"with error":   {func() error { return status.Error(codes.NotFound, "none") }, codes.NotFound},
		"with a panic": {func() error { panic(errors.New("broken")) }, codes.Internal},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				watching := true
				err := func() (err error) {
					defer func() {
						if recover() != nil {
							err = status.Error(codes.Internal, "panic")
						}
					}()
					return socket.ServeStream(t.Context(), func(ctx context.Context) error {
						<-ctx.Done()
						time.Sleep(time.Second)
						watching = false
						return nil
					}, c.handle)
				}()
				if status.Code(err) != c.want || watching {
					t.Errorf("Serve returns %v, want %v; watch still runs: %v", err, c.want, watching)
				}
			})
		})
	}
}
