package client_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/client"
)

// With Config.Degrade, the client decides by each request's OnLost rule when no node responds. An
// undecided check is rejected for lack of a response, not because of its limit. A turn is a place
// in a limit's queue.

func (f *fakeCluster) clientWith(c client.Config, addrs ...string) *client.Client {
	f.t.Helper()
	c.Targets, c.DialOptions = addrs, []grpc.DialOption{grpc.WithContextDialer(f.dial)}
	made, err := client.New(c)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { made.Close() })
	return made
}

// bucket.Share admits the client's fraction of the rate, and none of the burst.
func TestFallbackAppliesOnLostRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		c := f.clientWith(client.Config{Degrade: true, Clients: 4}, "a:1")
		rate := bucket.Request{Key: "k", Limit: limit(t, "100/s burst 200"), Cost: 1}
		deny, allow := rate, rate
		deny.OnLost, allow.OnLost = bucket.Deny, bucket.Allow
		quota := bucket.Request{Key: "q", Limit: limit(t, "quota 5"), Cost: 1}
		for _, want := range []struct {
			r       bucket.Request
			allowed bool
		}{{rate, false}, {deny, false}, {allow, true}, {quota, false}} {
			d, err := c.Check(t.Context(), want.r)
			if err != nil || !d.Degraded || d.Source != bucket.FromDegraded || d.Allowed != want.allowed ||
				d.Allowed == (d.RetryAfter > 0) {
				t.Errorf("Check without nodes and rule %d = %+v, %v; want allowed %v and degraded", want.r.OnLost, d, err, want.allowed)
			}
		}
		admitted := 0
		for began := time.Now(); time.Since(began) < 2*time.Second; time.Sleep(time.Millisecond) {
			if d, err := c.Check(t.Context(), rate); err == nil && d.Allowed {
				admitted++
			}
		}
		if admitted < 45 || admitted > 51 {
			t.Errorf("%d admitted in 2 s, want a quarter of 100/s", admitted)
		}
		all, err := c.CheckAll(t.Context(), []bucket.Request{rate, deny})
		if err != nil || all.Allowed() || len(all) != 2 {
			t.Errorf("CheckAll with one that is denied = %+v, %v", all, err)
		}
		if _, err := c.Check(t.Context(), bucket.Request{Limit: rate.Limit, Cost: 1}); err == nil {
			t.Error("Check of no key: no error")
		}
		f.add("a:1")
		time.Sleep(5 * time.Second)
		if d, err := c.Check(t.Context(), rate); err != nil || d.Degraded || d.Remaining != 199 {
			t.Errorf("Check once a node is there = %+v, %v", d, err)
		}
	})
}

func TestFallbackIsAllOrNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		c := f.clientWith(client.Config{Degrade: true, Clients: 1}, "a:1")
		rate := bucket.Request{Key: "k", Limit: limit(t, "10/s"), Cost: 10}
		deny := bucket.Request{Key: "d", Limit: limit(t, "10/s"), Cost: 1, OnLost: bucket.Deny}
		if _, err := c.Check(t.Context(), rate); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		for range 3 {
			if all, err := c.CheckAll(t.Context(), []bucket.Request{rate, rate, deny}); err != nil || all.Allowed() {
				t.Errorf("CheckAll = %+v, %v; want denied", all, err)
			}
		}
		if d, err := c.Check(t.Context(), rate); err != nil || !d.Allowed {
			t.Errorf("Check of what nobody took = %+v, %v", d, err)
		}
	})
}

func TestTimeoutOverridesLongerContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		f.nodes["a:1"].blocked = make(chan struct{})
		defer close(f.nodes["a:1"].blocked)
		r := bucket.Request{Key: "k", Limit: limit(t, "quota 5"), Cost: 1, OnLost: bucket.Allow}
		began := time.Now()
		strict := f.clientWith(client.Config{Timeout: 50 * time.Millisecond}, "a:1")
		if _, err := strict.Check(t.Context(), r); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Check = %v, want DeadlineExceeded", err)
		}
		soft := f.clientWith(client.Config{Timeout: 50 * time.Millisecond, Degrade: true}, "a:1")
		if d, err := soft.Check(t.Context(), r); err != nil || !d.Allowed || !d.Degraded {
			t.Errorf("Check that may degrade = %+v, %v", d, err)
		}
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("both took %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if _, err := soft.Check(ctx, r); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Check with a shorter context = %v, want DeadlineExceeded", err)
		}
	})
}

func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, "a:1").client()
		r := bucket.Request{Key: "k", Limit: limit(t, "10/s burst 1"), Cost: 1}
		began := time.Now()
		var all sync.WaitGroup
		for range 11 {
			all.Go(func() {
				if _, err := c.Wait(t.Context(), r); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if _, err := c.Wait(ctx, r); !errors.Is(err, cluster.ErrTooLate) || time.Since(began) > 100*time.Millisecond {
			t.Errorf("Wait behind ten = %v after %v, want ErrTooLate immediately", err, time.Since(began))
		}
		all.Wait()
		if took := time.Since(began); took < time.Second || took > 1100*time.Millisecond {
			t.Errorf("11 tokens of 10/s took %v", took)
		}
	})
}

func TestLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		l, err := limiter.New(limiter.Config{Cluster: newFakeCluster(t, "a:1").client(), Limit: limit(t, "quota 10")})
		if err != nil {
			t.Fatal(err)
		}
		if d, err := l.AllowN(ctx, "k", 3); err != nil || d.Remaining != 7 {
			t.Errorf("AllowN = %+v, %v", d, err)
		}
		r, err := l.Reserve(ctx, "k", 5)
		if err != nil || !r.Decision.Allowed {
			t.Fatalf("Reserve = %+v, %v", r, err)
		}
		if settled, err := r.Settle(ctx, 1); err != nil || settled.Reserved != 5 || settled.Charged != 1 {
			t.Errorf("Settle = %+v, %v", settled, err)
		}
		if d, err := l.Wait(ctx, "k", 6); err != nil || d.Remaining != 0 {
			t.Errorf("Wait = %+v, %v", d, err)
		}
		if err := l.Reset(ctx, "k"); err != nil {
			t.Error(err)
		}
		if d, err := l.Peek(ctx, "k"); err != nil || d.Remaining != 10 {
			t.Errorf("Peek = %+v, %v", d, err)
		}
	})
}

func TestDegradeWaitsOnlyForLivingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		f.nodes["a:1"].blocked = make(chan struct{})
		time.AfterFunc(4*time.Second, func() { close(f.nodes["a:1"].blocked) })
		r := bucket.Request{Key: "k", Limit: limit(t, "10/d"), Cost: 1}
		if d, err := f.clientWith(client.Config{Degrade: true}, "a:1").Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded {
			t.Errorf("Check at a node that takes 4s = %+v, %v; want its decision", d, err)
		}
		f.nodes["hangs:1"] = &node{listener: bufconn.Listen(1)} // nobody accepts its connections
		began := time.Now()
		d, err := f.clientWith(client.Config{Degrade: true, Clients: 2}, "hangs:1").Check(t.Context(), r)
		if took := time.Since(began); err != nil || !d.Undecided || d.RetryAfter != time.Second || took != time.Second {
			t.Errorf("Check at a node that hangs = %+v, %v after %v; want it undecided after 1s", d, err, took)
		}
	})
}

func TestWaitTakesNoLateTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, "a:1").client()
		r := bucket.Request{Key: "k", Limit: limit(t, "1/s burst 1 queue 50"), Cost: 1}
		ctx, cancel := context.WithTimeout(t.Context(), 800*time.Millisecond)
		defer cancel()
		began := time.Now()
		for i := range 5 {
			if _, err := c.Wait(ctx, r); errors.Is(err, cluster.ErrTooLate) != (i > 0) || time.Since(began) > 100*time.Millisecond {
				t.Fatalf("Wait %d = %v after %v, want an immediate ErrTooLate for all but the first", i, err, time.Since(began))
			}
		}
		if _, err := c.Wait(t.Context(), r); err != nil || time.Since(began) > 1100*time.Millisecond {
			t.Errorf("Wait without a deadline = %v after %v, want the second turn", err, time.Since(began))
		}
	})
}
