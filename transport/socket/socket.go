// Package socket provides TCP connections whose system calls bypass Go's scheduler.
//
// This package is part of Noria's engine. Applications do not need it.
//
// These calls never block, because connections wait in the runtime's poller. So the scheduler does not need to know
// of them. Package net announces each call to the scheduler, which wakes the runtime's monitor thread if the process
// was idle before. A node that waits for clients, peers and upstreams is idle between any two messages. This caused
// half of all thread switches between two processes, and a fifth of the processor time of a check over gRPC.
//
// Connections that are not TCP are returned unchanged, and so are all connections on systems other than Linux, and with
// the build tag purego.
package socket

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"
)

// A Dial function opens a connection, as net.Dialer.DialContext does.
type Dial func(ctx context.Context, network, addr string) (net.Conn, error)

// Dialer returns a Dial function that opens connections with dial and makes them Direct.
func Dialer(dial Dial) Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return Direct(c), nil
	}
}

// Listener returns l with Direct connections.
func Listener(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Direct(c), nil
}

// Credentials returns c for gRPC with Direct connections. It works for any dialer, so grpc.WithContextDialer and a
// proxy in the environment still apply.
func Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return direct{c}
}

type direct struct {
	credentials.TransportCredentials
}

// ClientHandshake implements credentials.TransportCredentials.
func (d direct) ClientHandshake(ctx context.Context, authority string, c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return d.TransportCredentials.ClientHandshake(ctx, authority, Direct(c))
}

// ServerHandshake implements credentials.TransportCredentials.
func (d direct) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return d.TransportCredentials.ServerHandshake(Direct(c))
}

// Clone implements credentials.TransportCredentials.
func (d direct) Clone() credentials.TransportCredentials {
	return direct{d.TransportCredentials.Clone()}
}
