package chaos

import (
	"context"
	"io"
	"net"
	"testing"
)

// A proxy forwards in both directions, and still accepts connections when its backend is gone.
func TestProxyOutlivesBackend(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	backends := make(chan net.Conn, 1)
	backends <- near
	close(backends)
	p := startProxy(t.Context(), l, func(context.Context) (net.Conn, error) {
		c, ok := <-backends
		return c, either(ok, nil, net.ErrClosed)
	})
	defer p.close()
	go func() {
		defer far.Close()
		_, _ = io.CopyN(far, far, 4)
	}()
	for _, text := range []string{"ping", ""} {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(c, text)
		if got, err := io.ReadAll(c); string(got) != text || err != nil {
			t.Errorf("read %q, %v, expected %q", got, err, text)
		}
		_ = c.Close()
	}
}
