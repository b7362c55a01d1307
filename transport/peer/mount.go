package peer

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/transport/peerpb"
)

// MountPath is the start of the paths that a Mount serves.
const MountPath = "/noria.peer.v1.Peer/"

// A Mount serves peers on a service's own server, saving a TCP port at some CPU cost. Register it
// with a gRPC server, or use it as the http.Handler for MountPath on an HTTP/2 server. Without TLS,
// that needs UnencryptedHTTP2 in its Protocols.
//
// Start the server first: the node is ready only once peers reach it, and they get UNAVAILABLE
// until it serves. Stop the server last, because Shutdown and GracefulStop wait for peer streams.
// Exempt peer calls from middleware such as authentication.
type Mount struct {
	peerpb.UnimplementedPeerServer
	http func() *grpc.Server // lazily created for ServeHTTP

	mu      sync.Mutex
	current *mounted // guarded by mu; nil while no node serves
}

// mounted holds the Transport that serves on a Mount.
type mounted struct {
	*service
	done    chan struct{}  // closed when it ends
	running sync.WaitGroup // calls in progress; Add under the Mount's mu
}

// NewMount returns a Mount for Config.Mount. One Transport at a time can use it.
func NewMount() *Mount {
	m := new(Mount)
	m.http = sync.OnceValue(func() *grpc.Server {
		s := grpc.NewServer()
		m.Register(s)
		return s
	})
	return m
}

// Register adds the service for peers to s. It must be called before s serves.
func (m *Mount) Register(s grpc.ServiceRegistrar) { peerpb.RegisterPeerServer(s, m) }

// ServeHTTP implements http.Handler. The timeouts of its server do not end the streams of peers.
func (m *Mount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // on an error, peers reopen the stream after each timeout
	_ = control.SetWriteDeadline(time.Time{})
	m.http().ServeHTTP(w, r)
}

var errNotServing = status.Error(codes.Unavailable, "this node does not serve its peers")

// enter authorizes a call, and returns the Transport and a release function.
func (m *Mount) enter(ctx context.Context) (*mounted, func(), error) {
	m.mu.Lock()
	current := m.current
	if current != nil {
		current.running.Add(1)
	}
	m.mu.Unlock()
	if current == nil {
		return nil, nil, errNotServing
	}
	if err := current.t.authorize(caller(ctx), ""); err != nil {
		current.running.Done()
		return nil, nil, current.t.reject(caller(ctx), err)
	}
	return current, current.running.Done, nil
}

// Greet implements peerpb.PeerServer. It returns this node's identity and protocol versions.
func (m *Mount) Greet(ctx context.Context, r *peerpb.GreetRequest) (*peerpb.GreetResponse, error) {
	current, leave, err := m.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	return current.service.Greet(ctx, r)
}

// Keys implements peerpb.PeerServer.
func (m *Mount) Keys(ctx context.Context, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	current, leave, err := m.enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	return current.service.Keys(ctx, r)
}

// Talk implements peerpb.PeerServer. It serves a peer's request stream.
func (m *Mount) Talk(stream grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	current, leave, err := m.enter(stream.Context())
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() {
		defer leave()
		ended <- current.serveStream(&mountedStream{stream: stream}, caller(stream.Context()))
	}()
	select {
	case err := <-ended:
		return err
	case <-current.done: // the goroutine ends with the stream, which ends when Talk returns
		return errNotServing
	}
}

// serve lets t serve peers as me until ctx ends or t is closed.
func (m *Mount) serve(ctx context.Context, t *Transport, me *identity) error {
	current := &mounted{service: &service{t: t, me: me}, done: make(chan struct{})}
	m.mu.Lock()
	taken := m.current != nil
	if !taken {
		m.current = current
	}
	m.mu.Unlock()
	if taken {
		return errors.New("serve peers: another node serves on this Mount")
	}
	select {
	case <-ctx.Done():
	case <-t.done:
	}
	m.mu.Lock()
	m.current = nil
	m.mu.Unlock()
	close(current.done)
	current.running.Wait()
	return nil
}

// mountedStream is a frameStream on a shared server, whose codec accepts only protobuf messages.
// Frames travel as an empty message's unknown fields.
type mountedStream struct {
	stream grpc.ServerStream
	in     emptypb.Empty
}

// Receive implements frameStream.
func (l *mountedStream) Receive() ([]byte, error) {
	if err := l.stream.RecvMsg(&l.in); err != nil {
		return nil, streamError(l.stream, err)
	}
	return l.in.ProtoReflect().GetUnknown(), nil
}

// Send implements frameStream.
func (l *mountedStream) Send(frame []byte) error {
	var out emptypb.Empty
	out.ProtoReflect().SetUnknown(frame)
	return streamError(l.stream, l.stream.SendMsg(&out))
}
