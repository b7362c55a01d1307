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

// Poll retries try until it returns nil or wraps ErrGiveUp, or ctx ends. It returns try's last result.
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

// Poll is like the function Poll, but also gives up when the process has ended. Its error has the
// process's last output.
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

// FreeAddrs returns n loopback addresses that are free for TCP and UDP, below the ephemeral range
// so that they stay free. Prefer port 0 unless the address is needed in advance.
func FreeAddrs(n int) (addrs []string, err error) {
	for range 1000 * n {
		addr := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		defer l.Close() // avoids duplicates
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
