package launch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"
)

// ErrGiveUp makes Poll stop.
var ErrGiveUp = errors.New("given up")

// Poll calls try, with pauses between the calls, until it returns nil or an error that wraps ErrGiveUp, or until ctx ends.
// It returns the last result of try. It is for states without an event.
func Poll(ctx context.Context, pause time.Duration, try func() error) error {
	for {
		err := try()
		if err == nil || errors.Is(err, ErrGiveUp) {
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return err
		}
	}
}

// Poll is like the function Poll, but also gives up when the process has ended. Its error has the process's last output.
func (p *Process) Poll(ctx context.Context, pause time.Duration, try func() error) error {
	return p.Explain(Poll(ctx, pause, func() error {
		if !p.Alive() {
			return fmt.Errorf("it ended: %w", ErrGiveUp)
		}
		return try()
	}))
}

// WaitPort waits until the process accepts connections at addr.
func (p *Process) WaitPort(ctx context.Context, addr string) error {
	return p.Poll(ctx, 20*time.Millisecond, func() error {
		c, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// FreeAddrs returns n loopback addresses whose ports are free for TCP and UDP. Use it only if an address must be known
// before it is opened; otherwise port 0 is better. The ports are below the range that the system uses for outgoing
// connections, so they stay free unless another process asks for them.
func FreeAddrs(n int) (addrs []string, err error) {
	for range 1000 * n {
		addr := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		defer l.Close() // all are closed at the end, so that no port is returned twice
		u, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		_ = u.Close() // nothing was sent
		if addrs = append(addrs, addr); len(addrs) == n {
			return addrs, nil
		}
	}
	return nil, errors.New("no port is free")
}
