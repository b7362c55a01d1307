package limiter_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
)

// Lines keeps a FIFO queue of waiting callers per key.

// A counter is a single local bucket.
type counter struct {
	store *store.Store
	limit bucket.Limit
	from  time.Time
}

func newCounter(t *testing.T, limit string) *counter {
	t.Helper()
	store, err := store.New(store.Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	return &counter{store: store, limit: parse(t, limit), from: time.Now()}
}

func (c *counter) take(cost int64) func(context.Context) (bucket.Decision, error) {
	return func(context.Context) (bucket.Decision, error) {
		return c.store.Take(bucket.Instant(time.Since(c.from)), 0, &bucket.Request{Key: "k", Limit: c.limit, Cost: cost})
	}
}

type served struct {
	arrival int
	cost    int64
	at      time.Duration
}

// Under any mix of deadlines and cancellations, waiters are served promptly in FIFO order or fail
// before their deadline, and none stays queued.
func TestLinesRandomized(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			if !waitAtRandom(t, rand.New(rand.NewPCG(seed, 0))) {
				t.Errorf("seed %d", seed)
			}
		})
	}
}

func waitAtRandom(t *testing.T, r *rand.Rand) bool {
	t.Helper()
	c := newCounter(t, "10/s burst 5")
	lines := limiter.NewLines(1000)
	var mu sync.Mutex
	var done []served
	late, gone := 0, 0
	var all sync.WaitGroup
	for i := range 100 {
		cost, timeout, quits := 1+r.Int64N(5), time.Duration(r.Int64N(int64(20*time.Second))), r.IntN(4) == 0
		all.Go(func() {
			ctx, cancel := context.WithCancel(context.Background())
			if quits {
				stop := time.AfterFunc(timeout, cancel)
				defer stop.Stop()
			} else {
				ctx, cancel = context.WithTimeout(context.Background(), timeout)
			}
			defer cancel()
			_, err := lines.Wait(ctx, "k", cost, c.limit, c.take(cost))
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				done = append(done, served{i, cost, time.Since(c.from)})
			case errors.Is(err, cluster.ErrTooLate) && !quits && ctx.Err() == nil:
				late++
			case quits && errors.Is(err, context.Canceled):
				gone++
			default:
				t.Errorf("caller %d: %v, with its context ended by %v", i, err, ctx.Err())
			}
		})
		synctest.Wait()
		time.Sleep(time.Duration(r.Int64N(int64(100 * time.Millisecond))))
	}
	all.Wait()
	t.Logf("%d served, %d too late, %d gone", len(done), late, gone)
	return inOrder(t, done) && inRate(t, done)
}

func inOrder(t *testing.T, done []served) bool {
	t.Helper()
	if !slices.IsSortedFunc(done, func(a, b served) int { return a.arrival - b.arrival }) {
		t.Errorf("served out of order: %v", done)
		return false
	}
	return true
}

// inRate verifies the limit 10/s burst 5, and that service never pauses for over a second.
func inRate(t *testing.T, done []served) bool {
	t.Helper()
	cost := int64(0)
	for _, d := range done {
		cost += d.cost
		if most := 5 + int64(d.at*10/time.Second); cost > most {
			t.Errorf("%d tokens given in %v, want at most %d", cost, d.at, most)
			return false
		}
	}
	for i := 1; i < len(done); i++ {
		if gap := done[i].at - done[i-1].at; gap > time.Second {
			t.Errorf("nobody was served for %v before %+v", gap, done[i])
			return false
		}
	}
	return true
}

func TestLinesKeysAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := limiter.NewLines(10)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() {
			_, err := lines.Wait(ctx, "a", 1, bucket.Limit{}, func(context.Context) (bucket.Decision, error) {
				return bucket.Decision{RetryAfter: time.Hour}, nil
			})
			if !errors.Is(err, context.Canceled) {
				t.Errorf("Wait = %v, want Canceled", err)
			}
		})
		synctest.Wait()
		began := time.Now()
		if _, err := lines.Wait(ctx, "b", 1, bucket.Limit{}, func(context.Context) (bucket.Decision, error) {
			return bucket.Decision{Allowed: true}, nil
		}); err != nil || time.Since(began) > 0 {
			t.Errorf("Wait for another key: %v after %v", err, time.Since(began))
		}
		cancel()
		all.Wait()
	})
}

func TestLinesFailWaitersThatWouldMissDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := limiter.NewLines(10)
		began := time.Now()
		first := func(context.Context) (bucket.Decision, error) {
			left := time.Second - time.Since(began)
			return bucket.Decision{Allowed: left <= 0, RetryAfter: max(left, 0)}, nil
		}
		second := func(context.Context) (bucket.Decision, error) { return bucket.Decision{RetryAfter: time.Hour}, nil }
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for _, do := range []func(context.Context) (bucket.Decision, error){first, second} {
			all.Go(func() { _, _ = lines.Wait(ctx, "k", 1, bucket.Limit{}, do) })
			synctest.Wait()
		}
		patient, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		_, err := lines.Wait(patient, "k", 1, bucket.Limit{}, second)
		if took := time.Since(began); !errors.Is(err, cluster.ErrTooLate) || took > 1100*time.Millisecond {
			t.Errorf("the third in line: %v after %v, want ErrTooLate once the second one hears that it takes an hour", err, took)
		}
		cancel()
		all.Wait()
	})
}
