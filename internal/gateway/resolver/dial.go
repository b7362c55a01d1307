package resolver

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/port/socket"
)

// nextAddressDelay is how long an attempt to connect has before the next address is tried too (RFC 8305).
const nextAddressDelay = 300 * time.Millisecond

// Dialer returns a function that resolves a host with r, and connects to its addresses with dial, all
// within timeout. It calls onStale if it uses the last addresses because of the given error.
func (r *Resolver) Dialer(dial socket.Dial, timeout time.Duration, onStale func(host string, err error)) socket.Dial {
	return func(ctx context.Context, network, to string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		host, port, _ := net.SplitHostPort(to)
		if _, err := netip.ParseAddr(host); err == nil || host == "" {
			return dial(ctx, network, to)
		}
		addresses, err := r.Resolve(ctx, host)
		if len(addresses) == 0 {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		if err != nil {
			onStale(host, err)
		}
		return dialFirst(withOtherFamilySecond(addresses), func(a netip.Addr) (net.Conn, error) {
			return dial(ctx, network, net.JoinHostPort(a.Unmap().String(), port))
		})
	}
}

// withOtherFamilySecond keeps a broken IPv6 network from using up the time for IPv4, or the reverse.
func withOtherFamilySecond(addresses []netip.Addr) []netip.Addr {
	i := slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Unmap().Is4() != addresses[0].Unmap().Is4() })
	if i < 0 {
		return addresses
	}
	return slices.Concat(addresses[:1], addresses[i:i+1], addresses[1:i], addresses[i+1:])
}

// dialFirst returns the first connection to one of addresses, or else the first error. The caller then
// cancels the other attempts.
func dialFirst(addresses []netip.Addr, dial func(netip.Addr) (net.Conn, error)) (_ net.Conn, first error) {
	type result struct {
		conn net.Conn
		err  error
	}
	results, isOver := make(chan result), make(chan struct{})
	defer close(isOver)
	for pending := 0; pending > 0 || len(addresses) > 0; {
		var next <-chan time.Time
		if len(addresses) > 0 {
			go func(a netip.Addr) {
				c, err := dial(a)
				select {
				case results <- result{c, err}:
				case <-isOver:
					if err == nil {
						_ = c.Close() // it was never used
					}
				}
			}(addresses[0])
			addresses, pending, next = addresses[1:], pending+1, time.After(nextAddressDelay)
		}
		select {
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			pending, first = pending-1, cmp.Or(first, r.err)
		case <-next:
		}
	}
	return nil, first
}
