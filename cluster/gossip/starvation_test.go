package gossip

import (
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// A silentTransport opens connections on which nothing arrives.
type silentTransport struct{ memberlist.NodeAwareTransport }

func (silentTransport) DialAddressTimeout(memberlist.Address, time.Duration) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestFallbackPingWaitsLongerOnlyUnderLoad(t *testing.T) {
	const timeout = 200 * time.Millisecond
	type load struct{ runQueue, roundTrip time.Duration }
	for l, want := range map[load]time.Duration{
		{}:                                 timeout,
		{runQueue: 10 * time.Millisecond}:  timeout,
		{runQueue: 300 * time.Millisecond}: timeout + 2400*time.Millisecond,
		{runQueue: 5 * time.Second}:        timeout + maxAllowance,
		{roundTrip: time.Second}:           timeout + 4*time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			transport := loadAwareTransport{silentTransport{}, new(atomic.Bool), func() time.Duration { return l.roundTrip }, func() { time.Sleep(l.runQueue) }}
			conn, err := transport.DialAddressTimeout(memberlist.Address{}, timeout)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if err := conn.SetDeadline(began.Add(timeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil || time.Since(began) != want {
				t.Errorf("with %+v: Read = %v after %v, want a timeout after %v", l, err, time.Since(began), want)
			}
		})
	}
}

// A lostHostTransport gets no response to its connection attempts.
type lostHostTransport struct{ memberlist.NodeAwareTransport }

func (lostHostTransport) DialAddressTimeout(_ memberlist.Address, timeout time.Duration) (net.Conn, error) {
	time.Sleep(timeout)
	return nil, os.ErrDeadlineExceeded
}

func TestBusyPeersAddOneRoundTripToDialingLostHost(t *testing.T) {
	const timeout = 200 * time.Millisecond
	type load struct{ runQueue, roundTrip time.Duration }
	for l, want := range map[load]time.Duration{
		{}:                                 timeout,
		{roundTrip: time.Second}:           timeout + time.Second,
		{runQueue: 300 * time.Millisecond}: timeout + 300*time.Millisecond + 2400*time.Millisecond,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			transport := loadAwareTransport{lostHostTransport{}, new(atomic.Bool), func() time.Duration { return l.roundTrip }, func() { time.Sleep(l.runQueue) }}
			if _, err := transport.DialAddressTimeout(memberlist.Address{}, timeout); err == nil || time.Since(began) != want {
				t.Errorf("with %+v: DialAddressTimeout = %v after %v, want a timeout after %v", l, err, time.Since(began), want)
			}
		})
	}
}
