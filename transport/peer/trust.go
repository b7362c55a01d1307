package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// identify returns an error if the other end of a connection, which has presented the credentials
// auth, may not act as the node with the given id. An empty id stands for any node.
func (t *Transport) identify(auth credentials.AuthInfo, id ring.Member) error {
	if t.cfg.Identify == nil {
		return nil
	}
	if auth == nil {
		return errors.New("it presented no certificate")
	}
	return t.cfg.Identify(auth, id)
}

// admit returns the status with which p is rejected, if it may not act as the node with the given id.
func (t *Transport) admit(p *peer.Peer, id ring.Member) error {
	if err := t.identify(p.AuthInfo, id); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return nil
}

// guards returns the options with which a server refuses every call except those of nodes of its
// cluster.
func (t *Transport) guards() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(&serverCredentials{t.cfg.ServerCredentials, t}),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			p := caller(ctx)
			if err := t.admit(p, ""); err != nil {
				return nil, t.refuse(p, err)
			}
			return next(ctx, req)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			p := caller(stream.Context())
			if err := t.admit(p, ""); err != nil {
				return t.refuse(p, err)
			}
			return next(srv, stream)
		}),
	}
}

// caller returns the peer that made the call of ctx to gRPC's server.
func caller(ctx context.Context) *peer.Peer {
	if p, ok := peer.FromContext(ctx); ok {
		return p
	}
	return &peer.Peer{Addr: &net.TCPAddr{}}
}

// refuse counts and logs that p is rejected with err, and returns err.
func (t *Transport) refuse(p *peer.Peer, err error) error {
	t.count.refused.Add(1)
	t.logPeerError("rejected a peer stream", p.Addr.String(), err)
	return err
}

// serverCredentials logs failed handshakes, which gRPC does not report.
type serverCredentials struct {
	credentials.TransportCredentials
	t *Transport
}

// ServerHandshake implements credentials.TransportCredentials.
func (c *serverCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := c.TransportCredentials.ServerHandshake(conn)
	if err != nil && !errors.Is(err, credentials.ErrConnDispatched) && !isAbandoned(err) {
		c.t.count.refused.Add(1)
		c.t.logPeerError("rejected a peer connection", conn.RemoteAddr().String(), explain(err))
	}
	return secured, info, err
}

// isAbandoned reports whether a handshake failed only because one end closed the connection: a node
// that stops, a canceled probe, or a TCP health check.
func isAbandoned(err error) bool {
	return isClosedByPeer(err) || errors.Is(err, net.ErrClosed)
}

// Clone implements credentials.TransportCredentials.
func (c *serverCredentials) Clone() credentials.TransportCredentials {
	return &serverCredentials{c.TransportCredentials.Clone(), c.t}
}

// clientCredentials keeps the error of a failed handshake, because gRPC passes on only its text.
type clientCredentials struct {
	credentials.TransportCredentials
	d *dialer
}

// ClientHandshake implements credentials.TransportCredentials.
func (c *clientCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, conn)
	if err != nil && ctx.Err() == nil {
		c.d.setErr(handshakeError(err))
	}
	return secured, info, err
}

// Clone implements credentials.TransportCredentials.
func (c *clientCredentials) Clone() credentials.TransportCredentials {
	return &clientCredentials{c.TransportCredentials.Clone(), c.d}
}

// handshakeError returns the error for requests that end because a handshake failed with err. The
// peer counts as rejected if one end rejected the other, and as lost if the connection broke.
func handshakeError(err error) error {
	if _, ok := errors.AsType[net.Error](err); ok && !strings.Contains(err.Error(), "tls: ") || isClosedByPeer(err) {
		return err
	}
	return fmt.Errorf("%w: %w", protocol.ErrPeerRefused, explain(err))
}

// alerts returns texts of TLS errors and their meanings between nodes.
func alerts() [7]struct{ says, means string } {
	return [...]struct{ says, means string }{
		{"remote error: tls: unknown certificate authority", "it does not trust the CA that signed this node's certificate"},
		{"remote error: tls: expired certificate", "this node's certificate has expired"},
		{"remote error: tls: certificate required", "it requires a certificate, but this node has none"},
		{"remote error: tls: bad certificate", "it rejects this node's certificate; see its log for the reason"},
		{"first record does not look like a TLS handshake", "it does not use TLS, but this node does"},
		{"client didn't provide a certificate", "it presented no certificate"},
		{"protocol version", "it does not support TLS 1.3"},
	}
}

// explain adds to err, which ended a handshake, its meaning between nodes.
func explain(err error) error {
	for _, a := range alerts() {
		if strings.Contains(err.Error(), a.says) {
			return &explained{a.means, err}
		}
	}
	return err
}

// explained is an error whose text begins with its meaning.
type explained struct {
	means string
	err   error
}

func (e *explained) Error() string { return e.means + " (" + e.err.Error() + ")" }
func (e *explained) Unwrap() error { return e.err }

// Keys sends one step of a request to inspect or change gossip keys. The receiver is the member id,
// which its peers reach at addr. Errors have a gRPC status, or wrap protocol.ErrPeerRefused or
// protocol.ErrPeerLost.
func (t *Transport) Keys(ctx context.Context, id ring.Member, addr string, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	var answer *peerpb.KeysResponse
	err := t.withConn(ctx, addr, func(ctx context.Context, c peerpb.PeerClient) error {
		// Greet first checks the member's identity, because the request may contain a secret.
		var p peer.Peer
		hello, err := c.Greet(ctx, &peerpb.GreetRequest{}, grpc.Peer(&p))
		if err != nil {
			return err
		}
		if said := ring.Member(hello.GetHello().GetId()); said != id {
			return fmt.Errorf("%w: %s now belongs to %q", protocol.ErrPeerRefused, addr, said)
		}
		if err := t.identify(p.AuthInfo, id); err != nil {
			return fmt.Errorf("%w: %w", protocol.ErrPeerRefused, err)
		}
		answer, err = c.Keys(ctx, r, grpc.Peer(&p))
		return err
	})
	return answer, err
}

// withConn calls f with a new connection to addr, and closes it afterward.
func (t *Transport) withConn(ctx context.Context, addr string, f func(context.Context, peerpb.PeerClient) error) error {
	d := &dialer{dial: t.cfg.Dialer}
	conn, err := grpc.NewClient("passthrough:///"+addr, t.dialOptions(d)...)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := f(ctx, peerpb.NewPeerClient(conn)); err != nil {
		if dialed := d.lastErr(); dialed != nil {
			err = dialed
		}
		if d.last.Load().hasHungUp() {
			return fmt.Errorf("%w: %w", protocol.ErrPeerHungUp, err)
		}
		return err
	}
	return nil
}

// Keys implements peerpb.PeerServer.
func (s *service) Keys(ctx context.Context, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	if s.t.cfg.Keys == nil {
		return nil, status.Error(codes.Unimplemented, "it has no gossip keys")
	}
	return s.t.cfg.Keys(ctx, r)
}
