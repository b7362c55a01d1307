package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/client"
)

// Try runs an attempt, such as a login, and charges it only if it fails. A block is a manual ban.
// The fallback decides in the client during an outage, from its share (fraction) of the limit.

// Through clients of three nodes, 60 parallel correct passwords all run and clear a failure. Of 60 wrong ones, 5 run.
func TestTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "sliding 5 per 15m ban 1h", "a", "b", "c")
		var ls []*limiter.Limiter
		for _, name := range f.Names() {
			c, _ := f.client(name)
			l, _ := limiter.New(limiter.Config{Cluster: c, Limit: f.limit})
			ls = append(ls, l)
		}
		ls[1].Try(t.Context(), f.key, func() bool { return true })
		for _, want := range []int64{60, 5} {
			var ran atomic.Int64
			var all sync.WaitGroup
			for i := range 60 {
				all.Go(func() {
					d, err := ls[i%3].TryAndClear(t.Context(), f.key, func() bool {
						ran.Add(1)
						time.Sleep(50 * time.Millisecond)
						return want == 5
					})
					if err != nil || d.Allowed == d.Banned {
						t.Errorf("TryAndClear = %+v, %v", d, err)
					}
				})
			}
			all.Wait()
			if ran.Load() != want {
				t.Errorf("%d attempts ran, want %d", ran.Load(), want)
			}
		}
	})
}

// Peek reports when the oldest token of a sliding window returns.
func TestPeekOfSlidingWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "sliding 2 per 10s", "a", "b")
		c, _ := f.client("b")
		f.check(c)
		time.Sleep(2 * time.Second)
		f.check(c)
		if d, err := c.Peek(t.Context(), f.key, f.limit); err != nil || d.RetryAfter.Round(time.Second) != 8*time.Second {
			t.Errorf("Peek = %+v, %v; want a token in 8s", d, err)
		}
	})
}

// Sliding windows and bans have no leases, and a block ends the lease of a rate.
func TestBlockAndLeases(t *testing.T) {
	testtier.Slow(t)
	for _, text := range []string{"2000/s", "2000/s ban 1m", "sliding 2000 per 1s"} {
		synctest.Test(t, func(t *testing.T) {
			f := newLeaseFixture(t, text, "a", "b")
			c, _ := f.client("b")
			hammer := func() (last bucket.Decision) {
				for range 150 {
					last = f.check(c)
					time.Sleep(4 * time.Millisecond)
				}
				return last
			}
			hammer()
			if (f.sources[bucket.FromLease] == 0) != f.limit.KeepsHistory() {
				t.Errorf("%s: decisions by source: %v", text, f.sources)
			}
			if err := c.Block(t.Context(), bucket.Request{Key: f.key, Limit: f.limit}, time.Hour); err != nil {
				t.Fatal(err)
			}
			if d := hammer(); !d.Banned {
				t.Errorf("%s: after Block: %+v", text, d)
			}
			if err := c.Reset(t.Context(), f.key); err != nil || !f.check(c).Allowed {
				t.Errorf("%s: Reset did not lift the block: %v", text, err)
			}
		})
	}
}

// degradingClient returns a client of server that has a fallback.
func degradingClient(t *testing.T, server *grpc.Server) *client.Client {
	t.Helper()
	dial := []grpc.DialOption{grpctest.Serve(t, server)}
	c, err := client.New(client.Config{Targets: []string{"a:1"}, Degrade: true, Clients: 1, DialOptions: dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// A failingNode returns an error for each check.
type failingNode struct {
	capability.Limiter
	err error
}

func (n failingNode) Check(context.Context, bucket.Request) (bucket.Decision, error) {
	return bucket.Decision{}, n.err
}

// The fallback does not hide a holder's rejection. In an outage it bans nobody, and has no share of
// a sliding window or of a limit with a ban.
func TestFallbackAndBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		want := bucket.ErrBansFull
		c := degradingClient(t, api.NewGRPC(failingNode{err: fmt.Errorf("%w: details", want)}, api.Config{}))
		if _, err := c.Peek(t.Context(), "k", limit(t, "5/s ban 1h")); !errors.Is(err, want) ||
			!strings.HasSuffix(err.Error(), "details") {
			t.Errorf("Peek = %v, want %v", err, want)
		}
		c = degradingClient(t, api.NewGRPC(failingNode{err: cluster.ErrNotReady}, api.Config{}))
		for i, text := range []string{"5/s ban 1h", "5/s ban 1h", "sliding 5 per 1s", "5/s"} {
			d, err := c.Check(t.Context(), bucket.Request{Key: text, Limit: limit(t, text), Cost: 1})
			if err != nil || !d.Degraded || d.Banned || d.Allowed != (text == "5/s") {
				t.Errorf("check %d = %+v, %v", i, d, err)
			}
			time.Sleep(time.Second)
		}
	})
}

// The fallback replaces a full node only for limits without a ban.
func TestFallbackWhenFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := degradingClient(t, api.NewGRPC(failingNode{err: bucket.ErrFull}, api.Config{}))
		for text, want := range map[string]error{"5/s ban 1h": bucket.ErrFull, "5/s": nil} {
			d, err := c.Check(t.Context(), bucket.Request{Key: text, Limit: limit(t, text), Cost: 1, OnLost: bucket.Allow})
			if !errors.Is(err, want) || d.Allowed != (want == nil) {
				t.Errorf("%s: got %+v, %v; want the error %v", text, d, err, want)
			}
		}
	})
}
