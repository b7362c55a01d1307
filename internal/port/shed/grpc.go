package shed

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/socket"
)

// Options makes a server reject calls that g does not admit with failure.Overloaded. The
// in-flight limit applies before any allocation. kind classifies a "/package.Service/Method" name.
//
// A stream is admitted once; its handler must call g.Wait per message. It ends with ABORTED if the
// client reads nothing for Config.Stall.
func Options(g *Gate, kind func(method string) Kind) []grpc.ServerOption {
	if g == nil {
		return nil
	}
	return []grpc.ServerOption{
		grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
			k := kind(info.FullMethodName)
			if g.isFull(k) || k.Priority == Read && !g.Wait(ctx, k.Entry, k.Priority) {
				return nil, failure.Overloaded()
			}
			return ctx, nil
		}),
		grpc.ChainUnaryInterceptor(func(ctx context.Context, m any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			g.countCall()
			defer g.Leave()
			if g.overloaded.Load() {
				if k := kind(info.FullMethod); k.Priority != Read && !g.wait(ctx, k.Entry, k.Priority) {
					return nil, failure.Overloaded()
				}
			}
			return next(ctx, m)
		}),
		grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			g.countCall()
			defer g.Leave()
			return g.serveStream(srv, s, info.FullMethod, next)
		}),
	}
}

// isFull is approximate, because calls count only once their handlers start.
func (g *Gate) isFull(k Kind) bool {
	if g.hasRoom(g.calls.Load()+1, k.Priority) {
		return false
	}
	g.shed[k.Entry][k.Priority].Add(1)
	return true
}

// A countedStream detects blocked sends. HTTP/2 flow control is per stream, so neither the
// connection nor keepalives reveal them.
type countedStream struct {
	grpc.ServerStream
	sends atomic.Int64 // odd during a send; gRPC allows one at a time
}

// SendMsg implements grpc.ServerStream.
func (s *countedStream) SendMsg(m any) error {
	s.sends.Add(1)
	err := s.ServerStream.SendMsg(m)
	s.sends.Add(1)
	return err
}

func (g *Gate) serveStream(srv any, under grpc.ServerStream, method string, next grpc.StreamHandler) error {
	s := &countedStream{ServerStream: under}
	watch := func(ctx context.Context) error { return g.awaitStall(ctx, s, method) }
	return socket.ServeStream(under.Context(), watch, func() error { return next(srv, s) })
}

// awaitStall returns an error once the client stalls, or nil when ctx ends.
func (g *Gate) awaitStall(ctx context.Context, s *countedStream, method string) error {
	ticker := time.NewTicker(g.config.Stall / checksPerStall)
	defer ticker.Stop()
	var (
		blockedSend int64
		since       time.Time
	)
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			n := s.sends.Load()
			if n%2 == 0 || n != blockedSend {
				blockedSend, since = n, now
				continue
			}
			if from, ok := peer.FromContext(ctx); ok && g.config.Writing(from.Addr) {
				since = now
			}
			if now.Sub(since) >= g.config.Stall {
				g.stalled.Add(1)
				g.config.Log.Warn("stream closed: the client stopped reading responses", "method", method, "waited", g.config.Stall)
				return status.Errorf(codes.Aborted, "the client has not read a response for %v", g.config.Stall)
			}
		}
	}
}
