package gossip

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// A silentTransport opens connections on which nothing arrives.
type silentTransport struct{ memberlist.NodeAwareTransport }

func (silentTransport) DialAddressTimeout(memberlist.Address, time.Duration) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestFallbackPingWaitsLongerOnlyUnderLoad(t *testing.T) {
	const timeout = 200 * time.Millisecond
	for wait, want := range map[time.Duration]time.Duration{
		0:                      timeout,
		10 * time.Millisecond:  timeout,
		300 * time.Millisecond: timeout + 2400*time.Millisecond,
		5 * time.Second:        timeout + maxAllowance,
	} {
		bubble.Test(t, func(t *testing.T) {
			began := time.Now()
			transport := loadAwareTransport{silentTransport{}, new(atomic.Bool), func() { time.Sleep(wait) }}
			conn, err := transport.DialAddressTimeout(memberlist.Address{}, timeout)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if err := conn.SetDeadline(began.Add(timeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil || time.Since(began) != want {
				t.Errorf("with a run queue of %v: Read = %v after %v, want a timeout after %v", wait, err, time.Since(began), want)
			}
		})
	}
}
