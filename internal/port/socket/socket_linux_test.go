//go:build !purego

package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"google.golang.org/grpc/credentials/insecure"
)

func TestDialerAndListenerAreDirect(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := Listener(tcp)
	defer l.Close()
	near, err := Dialer(new(net.Dialer).DialContext)(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	plain, other := net.Pipe()
	defer plain.Close()
	defer other.Close()
	for name, c := range map[string]net.Conn{"dialed": near, "accepted": far} {
		if _, ok := c.(*conn); !ok {
			t.Errorf("%s: a %T, want a direct connection", name, c)
		}
	}
	if c := Direct(plain); c != plain {
		t.Errorf("Direct made a %T of what is not TCP", c)
	}
	if _, err := near.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if err := near.(*conn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(far); err != nil || string(got) != "hello" {
		t.Errorf("read %q, %v; want hello and the end", got, err)
	}
}

func TestCredentials(t *testing.T) {
	creds := Credentials(insecure.NewCredentials()).Clone()
	if got := creds.Info().SecurityProtocol; got != "insecure" {
		t.Errorf("the protocol is %q, want the wrapped one", got)
	}
	tcp := func() net.Conn {
		_, far := sockets(t)
		return far
	}
	client, _, err := creds.ClientHandshake(t.Context(), "", tcp())
	server, _, err2 := creds.ServerHandshake(tcp())
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	for _, c := range []net.Conn{client, server} {
		if _, ok := c.(*conn); !ok {
			t.Errorf("the handshake returned a %T, want a direct connection", c)
		}
	}
}

func TestDialAndAcceptErrors(t *testing.T) {
	wrong := errors.New("no way")
	c, err := Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, wrong })(t.Context(), "tcp", "")
	if c != nil || !errors.Is(err, wrong) {
		t.Errorf("Dialer: %v, %v; want its error alone", c, err)
	}
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	tcp.Close()
	if c, err := Listener(tcp).Accept(); c != nil || !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept: %v, %v; want net.ErrClosed alone", c, err)
	}
}
