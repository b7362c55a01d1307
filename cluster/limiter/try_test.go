package limiter_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cluster/protocol"
)

// Try runs an attempt, such as a login, and charges only if it fails. Keep is the TTL of its
// reservation. A block is a manual ban. Undecided means denied for lack of information, not of
// tokens.

const loginLimit = "sliding 5 per 15m ban 1h to 1d"

func fails() bool    { return true }
func succeeds() bool { return false }

func expectLeft(t *testing.T, l *limiter.Limiter, want int64) {
	t.Helper()
	if d, err := l.Peek(t.Context(), "k"); err != nil || !d.Allowed || d.Remaining != want {
		t.Fatalf("Peek = %+v, %v; want %d left", d, err, want)
	}
}

// Of 60 parallel attempts at three nodes, all run if they succeed, and 5 if they fail.
func TestTryInParallel(t *testing.T) {
	for text, durability := range map[string]bucket.Durability{
		loginLimit: bucket.Sync, "sliding 5 per 1h": bucket.Async, "5/h ban 1h": bucket.Async, "quota 5": bucket.Async,
	} {
		synctest.Test(t, func(t *testing.T) {
			ls := start(t, limiter.Config{Name: "login", Durability: durability}, text)
			for _, want := range []int64{60, 5} {
				var ran atomic.Int64
				var all sync.WaitGroup
				began := time.Now()
				for i := range 60 {
					all.Go(func() {
						d, err := ls[i%3].TryAndClear(t.Context(), "k", func() bool {
							ran.Add(1)
							time.Sleep(100 * time.Millisecond)
							return want == 5
						})
						if err != nil || !d.Allowed && (d.Banned != parse(t, text).HasBan() || d.RetryAfter < 59*time.Minute) {
							t.Errorf("%s: TryAndClear = %+v, %v", text, d, err)
						}
					})
				}
				all.Wait()
				if took := time.Since(began); ran.Load() != want || took > 3*time.Second {
					t.Errorf("%s: %d attempts ran in %v, want %d", text, ran.Load(), took, want)
				}
			}
		})
	}
}

// Failures and panics count, a success clears only on request, and the last failure itself begins the ban.
func TestTryOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, ls := t.Context(), start(t, limiter.Config{}, loginLimit)
		for _, l := range ls {
			l.Try(ctx, "k", fails)
			ending, cancel := context.WithCancel(ctx)
			l.Try(ending, "k", func() bool { cancel(); return false })
			if _, err := l.Try(ending, "k", fails); !errors.Is(err, context.Canceled) {
				t.Errorf("Try with an ended context = %v", err)
			}
			expectLeft(t, l, 4)
			l.TryAndClear(ctx, "k", succeeds)
			expectLeft(t, l, 5)
			for range 5 {
				func() {
					defer func() {
						if got := recover(); got != "bug" {
							t.Errorf("recovered %v", got)
						}
					}()
					l.TryAndClear(ctx, "k", func() bool { panic("bug") })
				}()
			}
			if d, err := l.Peek(ctx, "k"); err != nil || !d.Banned || d.RetryAfter.Round(time.Minute) != time.Hour {
				t.Errorf("Peek after 5 panics = %+v, %v; want a ban of an hour", d, err)
			}
			l.Reset(ctx, "k")
		}
	})
}

// An attempt outlives Keep. Others wait for it within their bounds, and are not banned.
func TestTryWaitIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := start(t, limiter.Config{Keep: time.Second, TryWait: 3 * time.Second, MaxWaiting: 2}, "sliding 1 per 1h ban 1h")[0]
		l.Try(t.Context(), "k", func() bool {
			var all sync.WaitGroup
			for _, c := range []struct{ timeout, wait time.Duration }{
				{time.Hour, 3 * time.Second}, {time.Second, time.Second}, {time.Hour, 0},
			} {
				all.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
					defer cancel()
					began := time.Now()
					d, err := l.Try(ctx, "k", fails)
					if took := time.Since(began); err != nil || d.Allowed || d.Banned || d.RetryAfter != time.Second ||
						took.Round(time.Second) != c.wait {
						t.Errorf("Try = %+v, %v after %v; want a brief denial after %v", d, err, took, c.wait)
					}
				})
				time.Sleep(50 * time.Millisecond)
			}
			all.Wait()
			return false
		})
		expectLeft(t, l, 1)
	})
}

// A lossyCluster loses responses to checks, and settlements. It is not a Blocker.
type lossyCluster struct {
	limiter.Cluster
	checks, settlements atomic.Int64 // still to be lost
}

func (c *lossyCluster) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := c.Cluster.Check(ctx, r)
	if c.checks.Add(-1) >= 0 {
		d = bucket.Decision{Degraded: true, Undecided: true}
	}
	return d, err
}

func (c *lossyCluster) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	if c.settlements.Add(-1) >= 0 {
		return nil, protocol.ErrPeerLost
	}
	return c.Cluster.Settle(ctx, s...)
}

// Lost messages do not turn a success, or an attempt that never ran, into a failure.
func TestTryWithLostMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &lossyCluster{Cluster: clustertest.Start(t, "a").Node("a")}
		c.checks.Store(1)
		c.settlements.Store(4)
		l, _ := limiter.New(limiter.Config{Cluster: c, Limit: parse(t, loginLimit)})
		for _, want := range []bool{false, true} {
			if d, err := l.Try(t.Context(), "k", succeeds); err != nil || d.Allowed != want {
				t.Errorf("Try = %+v, %v; want allowed %v", d, err, want)
			}
		}
		expectLeft(t, l, 3)
		time.Sleep(5 * time.Second)
		expectLeft(t, l, 5)
	})
}

func TestUnsupportedTryAndBlock(t *testing.T) {
	for _, text := range []string{"concurrency 5", "5/s queue 5"} {
		l, _ := limiter.New(limiter.Config{Cluster: &lossyCluster{}, Limit: parse(t, text)})
		if _, err := l.Try(t.Context(), "k", fails); !errors.Is(err, bucket.ErrLimit) {
			t.Errorf("%s: Try = %v, want ErrLimit", text, err)
		}
		if err := l.Block(t.Context(), "k", time.Hour); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Block = %v, want ErrUnsupported", err)
		}
	}
}

// Waiters at three nodes sit out a block, and then use a sliding window fully without exceeding it.
func TestWaitForSlidingWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ls := start(t, limiter.Config{Name: "partner"}, "sliding 3 per 2s")
		if err := ls[0].Block(t.Context(), "k", time.Second); err != nil {
			t.Fatal(err)
		}
		began, served := time.Now(), make([]int64, 9)
		var all sync.WaitGroup
		for i := range served {
			all.Go(func() {
				if _, err := ls[i%3].Wait(t.Context(), "k", 1); err != nil {
					t.Error(err)
				}
				served[i] = time.Since(began).Round(100 * time.Millisecond).Milliseconds()
			})
		}
		all.Wait()
		slices.Sort(served)
		if !slices.Equal(served, []int64{1000, 1000, 1000, 3000, 3000, 3000, 5000, 5000, 5000}) {
			t.Errorf("served after %v ms", served)
		}
	})
}
