package peer

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/ring"
)

// Renew loses no ask, even if it is being answered at that moment.
func TestRenewLosesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t, Config{}, handler{answer: func(ring.Member, []cluster.Ask) { time.Sleep(3 * time.Millisecond) }})
		var asking sync.WaitGroup
		for range 8 {
			asking.Go(func() {
				for range 200 {
					if _, err := f.ask(newAsk("k", time.Second)); err != nil {
						t.Errorf("an ask is lost: %v", err)
					}
				}
			})
		}
		const times = 10
		for range times {
			time.Sleep(40 * time.Millisecond)
			f.a.Renew()
		}
		asking.Wait()
		if n := f.a.count.opened.Load(); n != times+1 {
			t.Errorf("%d streams were opened, want %d", n, times+1)
		}
	})
}

// Renew replaces a stream even if the peer does not answer.
func TestRenewWaitsNotForever(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t, Config{}, everyone{})
		if _, err := f.ask(newAsk("k", time.Second)); err != nil {
			t.Fatal(err)
		}
		f.host.freeze()
		asked := make(chan error, 1)
		go func() {
			_, err := f.ask(newAsk("k", 10*time.Second))
			asked <- err
		}()
		time.Sleep(10 * time.Millisecond)
		began := time.Now()
		f.a.Renew()
		if err := <-asked; err == nil || time.Since(began) > 2*renewWait+10*time.Millisecond {
			t.Errorf("the ask ended after %v with %v, want an error after %v", time.Since(began), err, 2*renewWait)
		}
	})
}

// No ask waits for the handshake of the next stream, which on a busy machine takes longer than the peer wait.
func TestRenewDelaysNoAsk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t, Config{}, everyone{})
		f.a.cfg.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			time.Sleep(200 * time.Millisecond)
			return f.net.dial(ctx, addr)
		}
		if _, err := f.ask(newAsk("k", time.Second)); err != nil {
			t.Fatal(err)
		}
		f.a.Renew()
		for range 100 {
			time.Sleep(7 * time.Millisecond)
			if _, err := f.ask(newAsk("k", 50*time.Millisecond)); err != nil {
				t.Fatalf("an ask fails while the stream is replaced: %v", err)
			}
		}
		if n := f.a.count.opened.Load(); n != 2 {
			t.Errorf("%d streams were opened, want 2", n)
		}
	})
}
