package peer

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Transport.Renew replaces all streams, as after a certificate rotation.

func TestRenewLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, handler{respond: func(ring.Member, []protocol.Request) { time.Sleep(3 * time.Millisecond) }})
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for range 200 {
					if _, err := f.forward(newRequest("k", time.Second)); err != nil {
						t.Errorf("a request is lost: %v", err)
					}
				}
			})
		}
		const times = 10
		for range times {
			time.Sleep(40 * time.Millisecond)
			f.a.Renew()
		}
		callers.Wait()
		if n := f.a.count.opened.Load(); n != times+1 {
			t.Errorf("%d streams were opened, want %d", n, times+1)
		}
	})
}

func TestRenewTimesOutOnStalledPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Fatal(err)
		}
		f.host.freeze()
		asked := make(chan error, 1)
		go func() {
			_, err := f.forward(newRequest("k", 10*time.Second))
			asked <- err
		}()
		time.Sleep(10 * time.Millisecond)
		began := time.Now()
		f.a.Renew()
		if err := <-asked; err == nil || time.Since(began) > 2*renewWait+10*time.Millisecond {
			t.Errorf("the request ended after %v with %v, want an error after %v", time.Since(began), err, 2*renewWait)
		}
	})
}

// On a busy machine, a handshake can outlast the request timeout.
func TestRenewDelaysNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestPair(t, Config{}, allowAll{})
		f.a.cfg.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			time.Sleep(200 * time.Millisecond)
			return f.net.dial(ctx, addr)
		}
		if _, err := f.forward(newRequest("k", time.Second)); err != nil {
			t.Fatal(err)
		}
		f.a.Renew()
		for range 100 {
			time.Sleep(7 * time.Millisecond)
			if _, err := f.forward(newRequest("k", 50*time.Millisecond)); err != nil {
				t.Fatalf("a request fails while the stream is replaced: %v", err)
			}
		}
		if n := f.a.count.opened.Load(); n != 2 {
			t.Errorf("%d streams were opened, want 2", n)
		}
	})
}
