// Package socket provides TCP connections whose system calls bypass Go's scheduler, and the gRPC
// and TLS settings that ports share.
//
// The calls never block, because connections wait in the runtime's poller. Package net still
// notifies the scheduler, which wakes the monitor thread of an idle process, and a node is idle
// between any two messages. That causes half of the context switches between two processes, and a
// fifth of a gRPC check's CPU time.
//
// It applies only to TCP on Linux, without the purego build tag.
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
