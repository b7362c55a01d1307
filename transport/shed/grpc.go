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

	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/stream"
)

// Options returns options with which a server refuses the calls that g does not admit, with transport.Overloaded. If
// there are too many calls, it does so before it allocates anything for them. The function kind returns the Kind of a
// method, whose name has the form "/package.Service/Method".
//
// A stream is admitted or refused once, when it begins; its handler has to call g.Wait for the messages. A stream
// ends with ABORTED if its client has read none of its answers for Config.Stall.
func Options(g *Gate, kind func(method string) Kind) []grpc.ServerOption {
	if g == nil {
		return nil
	}
	return []grpc.ServerOption{
		grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
			k := kind(info.FullMethodName)
			if g.isFull(k) || k.Priority == Read && !g.Wait(ctx, k.Entry, k.Priority) {
				return nil, transport.Overloaded()
			}
			return ctx, nil
		}),
		grpc.ChainUnaryInterceptor(func(ctx context.Context, m any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			g.calls.Add(1)
			defer g.Leave()
			if g.over.Load() {
				if k := kind(info.FullMethod); k.Priority != Read && !g.wait(ctx, k.Entry, k.Priority) {
					return nil, transport.Overloaded()
				}
			}
			return next(ctx, m)
		}),
		grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			g.calls.Add(1)
			defer g.Leave()
			return g.serveStream(srv, s, info.FullMethod, next)
		}),
	}
}

// isFull reports whether there is no room for another call of kind k. A call is counted only when its handler starts,
// so calls that were read but not yet handled can pass this check beyond the maximum.
func (g *Gate) isFull(k Kind) bool {
	if g.hasRoom(g.calls.Load()+1, k.Priority) {
		return false
	}
	g.shed[k.Entry][k.Priority].Add(1)
	return true
}

// A countedStream is a stream of a gRPC server that counts the messages sent.
//
// HTTP/2 has a flow-control window for each stream. A client that does not read from one stream can still read all
// others and answer pings. So neither the connection nor keepalive shows that an answer is blocked.
type countedStream struct {
	grpc.ServerStream
	sends atomic.Int64 // odd while a send is under way; gRPC allows one at a time
}

// SendMsg implements grpc.ServerStream.
func (s *countedStream) SendMsg(m any) error {
	s.sends.Add(1)
	err := s.ServerStream.SendMsg(m)
	s.sends.Add(1)
	return err
}

// serveStream calls next for a stream, and ends the stream if the client stops reading.
func (g *Gate) serveStream(srv any, under grpc.ServerStream, method string, next grpc.StreamHandler) error {
	s := &countedStream{ServerStream: under}
	watch := func(ctx context.Context) error { return g.awaitStall(ctx, s, method) }
	return stream.Serve(under.Context(), watch, func() error { return next(srv, s) })
}

// awaitStall waits until the client of s has read nothing for Config.Stall, and returns the status with which s has
// to end. It returns nil when ctx ends.
func (g *Gate) awaitStall(ctx context.Context, s *countedStream, method string) error {
	ticker := time.NewTicker(g.config.Stall / checksPerStall)
	defer ticker.Stop()
	var (
		waits int64 // number of the blocked send
		since time.Time
	)
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			n := s.sends.Load()
			if n%2 == 0 || n != waits {
				waits, since = n, now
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
