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
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/client"
)

func TestAllFieldsRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		c := f.client()
		want := []bucket.Request{
			{
				Key: "a", Limit: limit(t, "100/s burst 200 queue 50"), Cost: 7, ID: "id", OnLost: bucket.Deny,
				Durability: bucket.Sync, ColdStart: bucket.Empty,
			},
			{
				Key: "b", Limit: limit(t, "quota 10000 per month from day 15 in Europe/Berlin"), Cost: 0,
				OnLost: bucket.Allow, Durability: bucket.Ephemeral,
			},
			{Key: "c", Limit: limit(t, "window 100 per 1m"), Cost: 1},
			{Key: "d", Limit: limit(t, "quota 5"), Cost: 5},
		}
		for _, text := range []string{"quota 1 per hour", "quota 1 per day", "quota 1 per week", "quota 1 per year"} {
			want = append(want, bucket.Request{Key: text, Limit: limit(t, text), Cost: 1})
		}
		got, err := c.CheckAll(t.Context(), want)
		if err != nil || len(got) != len(want) || !got[0].Allowed || got[0].Remaining != 193 || got[0].Node != "a:1" {
			t.Fatalf("CheckAll = %+v, %v", got, err)
		}
		if fmt.Sprint(f.requests) != fmt.Sprint(want) {
			t.Errorf("the node received\n%+v, want\n%+v", f.requests, want)
		}
		d, err := c.Check(t.Context(), want[3])
		if err != nil || d.Allowed || d.RetryAfter != bucket.Never || d.ResetAfter != bucket.Never || d.Source != bucket.FromHolder {
			t.Errorf("Check of a spent quota = %+v, %v", d, err)
		}
		if err := c.Reset(t.Context(), "d"); err != nil {
			t.Error(err)
		}
		if d, err := c.Peek(t.Context(), "d", want[3].Limit); err != nil || d.Remaining != 5 {
			t.Errorf("Peek after Reset = %+v, %v, want 5 there", d, err)
		}
	})
}

func TestConcurrentChecksAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		c := f.client()
		const callers, each = 100, 50
		var allowed atomic.Int64
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				for k := range each {
					r := bucket.Request{Key: "k", Limit: limit(t, "quota 1000"), Cost: 1}
					own := bucket.Request{
						Key: fmt.Sprint(i, " ", k, " ", strings.Repeat("x", 400)), Limit: limit(t, fmt.Sprint("quota ", k+1)), Cost: 1,
					}
					got, err := c.CheckAll(t.Context(), []bucket.Request{own})
					if err != nil || got[0].Remaining != int64(k) {
						t.Errorf("check of an own key = %+v, %v, want %d left", got, err, k)
					}
					d, err := c.Check(t.Context(), r)
					if err != nil {
						t.Error(err)
					}
					if d.Allowed {
						allowed.Add(1)
					}
				}
			})
		}
		all.Wait()
		if got := allowed.Load(); got != 1000 {
			t.Errorf("%d of 5000 allowed, want 1000", got)
		}
		requests, messages := int64(2*callers*each), f.nodes["a:1"].messages.Load()
		t.Logf("%d requests in %d messages", requests, messages)
		if messages > requests/4 {
			t.Errorf("%d requests went in %d messages: they were not batched", requests, messages)
		}
	})
}

func TestBatchesFitMessageLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		c := f.client()
		var all sync.WaitGroup
		for i := range 4000 {
			all.Go(func() {
				key := fmt.Sprintf("%0512d", i)
				if d, err := c.Check(t.Context(), bucket.Request{Key: key, Limit: limit(t, "quota 1"), Cost: 1}); err != nil || !d.Allowed {
					t.Errorf("Check = %+v, %v", d, err)
				}
			})
		}
		all.Wait()
		rs := make([]bucket.Request, 1001)
		for i := range rs {
			rs[i] = bucket.Request{Key: fmt.Sprint("many", i), Limit: limit(t, "quota 1"), Cost: 1}
		}
		if got, err := c.CheckAll(t.Context(), rs[:1000]); err != nil || len(got) != 1000 {
			t.Errorf("CheckAll of 1000 = %d, %v", len(got), err)
		}
		for name, bad := range map[string][]bucket.Request{
			"1001 checks": rs, "none": nil, "no key": {{Limit: limit(t, "quota 1")}}, "a limit": {{Key: "k", Cost: 1}},
			"a window": {{Key: "k", Limit: bucket.Limit{Burst: 1, Window: 99}}}, "on_lost": {{Key: "k", Limit: rs[0].Limit, OnLost: 99}},
		} {
			if _, err := c.CheckAll(t.Context(), bad); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%s: %v, want InvalidArgument", name, err)
			}
		}
	})
}

func TestGracefulStopLosesNoCall(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1", "b:1")
		c := f.client()
		var allowed, stop atomic.Int64
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				for stop.Load() == 0 {
					d, err := c.Check(t.Context(), bucket.Request{Key: "k", Limit: limit(t, "quota 1000000"), Cost: 1})
					if err != nil || !d.Allowed {
						t.Errorf("Check = %+v, %v", d, err)
						return
					}
					allowed.Add(1)
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
		for _, addr := range []string{"a:1", "b:1", "a:1"} { // another node is always running
			time.Sleep(100 * time.Millisecond)
			f.mu.Lock()
			n := f.nodes[addr]
			delete(f.nodes, addr)
			f.mu.Unlock()
			close(n.stopping)
			n.server.GracefulStop()
			f.add(addr)
			time.Sleep(3 * time.Second) // until the client tries it again
		}
		stop.Store(1)
		all.Wait()
		d, err := c.Peek(t.Context(), "k", limit(t, "quota 1000000"))
		if err != nil || d.Remaining != 1000000-allowed.Load() {
			t.Errorf("%d left after %d allowed, %v", d.Remaining, allowed.Load(), err)
		}
	})
}

// block stalls the node that c uses, found by checking r.
func (f *fakeCluster) block(c *client.Client, r bucket.Request) (n *node, name string) {
	f.t.Helper()
	d, err := c.Check(f.t.Context(), r)
	if err != nil {
		f.t.Fatal(err)
	}
	n = f.nodes[d.Node]
	n.blocked = make(chan struct{})
	return n, d.Node
}

// In-flight calls return ErrLost, unless an ID makes them safe to retry elsewhere.
func TestNodeKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1", "b:1")
		c := f.client()
		r := bucket.Request{Key: "k", Limit: limit(t, "quota 10"), Cost: 1}
		n, name := f.block(c, r)
		errs, with := make(chan error, 1), make(chan bucket.Decision, 1)
		go func() {
			_, err := c.Check(t.Context(), r)
			errs <- err
		}()
		go func() {
			r := r
			r.ID = "id"
			d, err := c.Check(t.Context(), r)
			if err != nil {
				t.Error(err)
			}
			with <- d
		}()
		synctest.Wait()
		f.mu.Lock()
		delete(f.nodes, name)
		f.mu.Unlock()
		go n.server.Stop()
		if err := <-errs; !errors.Is(err, client.ErrLost) || status.Code(err) != codes.Unavailable {
			t.Errorf("a call under way at a node that is killed: %v, want ErrLost", err)
		}
		if got := <-with; !got.Allowed || got.Node == name {
			t.Errorf("the same with an id: %+v, want it allowed by the other node", got)
		}
		close(n.blocked)
		if got, err := c.Check(t.Context(), r); err != nil || got.Node == name {
			t.Errorf("the next: %+v, %v, want a response from the other node", got, err)
		}
	})
}

func TestUnavailableUntilNodeStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		c := f.client("a:1", "b:1")
		r := bucket.Request{Key: "k", Limit: limit(t, "quota 10"), Cost: 1}
		began := time.Now()
		if _, err := c.Check(t.Context(), r); status.Code(err) != codes.Unavailable || time.Since(began) > 5*time.Second {
			t.Errorf("Check without nodes: %v after %v, want Unavailable", err, time.Since(began))
		}
		if err := c.Reset(t.Context(), "k"); status.Code(err) != codes.Unavailable {
			t.Errorf("Reset without nodes: %v, want Unavailable", err)
		}
		f.add("b:1")
		time.Sleep(5 * time.Second)
		if d, err := c.Check(t.Context(), r); err != nil || !d.Allowed {
			t.Errorf("Check once a node is there = %+v, %v", d, err)
		}
	})
}

func TestContextAndCloseEndBlockedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		f.nodes["a:1"].blocked = make(chan struct{})
		c, err := client.New(client.Config{
			Targets: []string{"a:1"}, MaxInFlight: 2, DialOptions: []grpc.DialOption{grpc.WithContextDialer(f.dial)},
		})
		if err != nil {
			t.Fatal(err)
		}
		r := bucket.Request{Key: "k", Limit: limit(t, "quota 10"), Cost: 1}
		errs := make(chan error, 2)
		for i := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if i < 2 {
				ctx = t.Context()
				go func() {
					_, err := c.Check(ctx, r)
					errs <- err
				}()
				synctest.Wait()
				continue
			}
			if _, err := c.Check(ctx, r); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a third call with MaxInFlight 2: %v, want the end of its context", err)
			}
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		for range 2 {
			if err := <-errs; !errors.Is(err, client.ErrClosed) {
				t.Errorf("a call under way at Close: %v, want ErrClosed", err)
			}
		}
		if _, err := c.Check(t.Context(), r); !errors.Is(err, client.ErrClosed) {
			t.Errorf("a call after Close: %v, want ErrClosed", err)
		}
		close(f.nodes["a:1"].blocked)
	})
}

func TestLateResponseIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		c := f.client()
		blocked := make(chan struct{})
		f.nodes["a:1"].blocked = blocked
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Check(ctx, bucket.Request{Key: "late", Limit: limit(t, "quota 7"), Cost: 1}); !errors.Is(err,
			context.DeadlineExceeded) {
			t.Errorf("Check = %v, want the end of its context", err)
		}
		close(blocked)
		if d, err := c.Check(t.Context(), bucket.Request{Key: "k", Limit: limit(t, "quota 3"), Cost: 1}); err != nil || d.Remaining != 2 {
			t.Errorf("the next check = %+v, %v, want 2 left", d, err)
		}
	})
}

func TestFailoverFromHungNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1", "b:1")
		c := f.client()
		r := bucket.Request{Key: "k", Limit: limit(t, "quota 10"), Cost: 1}
		silent, name := f.block(c, r)
		defer close(silent.blocked)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Check(ctx, r); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Check = %v, want the end of its context", err)
		}
		if got, err := c.Check(t.Context(), r); err != nil || got.Node == name {
			t.Errorf("the next: %+v, %v, want a response from the other node", got, err)
		}
	})
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for want, bad := range map[string]client.Config{
		"no targets":                          {},
		`target "a": address a: missing port`: {Targets: []string{"a"}},
		"-1 calls in flight":                  {Targets: []string{"a:1"}, MaxInFlight: -1},
	} {
		if _, err := client.New(bad); !errors.Is(err, client.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("New(%+v) = %v, want ErrConfig and %q", bad, err, want)
		}
	}
}

// A reservation of one node can be settled by another, once. Invalid settlements are rejected.
func TestSettle(t *testing.T) {
	f := newFakeCluster(t, "a:1", "b:1")
	c := f.client("gone:1")
	for _, tt := range []struct {
		limit bucket.Limit
		left  int64
	}{{bucket.Limit{Burst: 100}, 93}, {bucket.Limit{Burst: 100, Window: bucket.Concurrency}, 100}} {
		key := tt.limit.String()
		r := bucket.Request{Key: key, Limit: tt.limit, Cost: 40, ID: "r", Reserve: time.Minute}
		if d, err := c.Check(t.Context(), r); err != nil || !d.Allowed || d.Remaining != 60 {
			t.Fatalf("Check(%+v) = %+v, %v", r, d, err)
		}
		for range 2 {
			settled, err := c.Settle(t.Context(), bucket.Settlement{Key: key, ID: "r", Cost: 7}, bucket.Settlement{Key: key, ID: "other"})
			if err != nil || len(settled) != 2 || !settled[0].Known || settled[0].Reserved != 40 || settled[1].Known {
				t.Errorf("Settle = %+v, %v", settled, err)
			}
		}
		if d, err := c.Peek(t.Context(), key, tt.limit); err != nil || d.Remaining != tt.left {
			t.Errorf("Peek(%s) = %+v, %v, want %d left", key, d, err, tt.left)
		}
	}
	for _, s := range [][]bucket.Settlement{{}, {{Key: "k"}}, {{Key: "k", ID: "i", Renew: -1}}, make([]bucket.Settlement, 1001)} {
		if _, err := c.Settle(t.Context(), s...); status.Code(err) != codes.InvalidArgument {
			t.Errorf("Settle of %d settlements: %v, want InvalidArgument", len(s), err)
		}
	}
}

func TestReconnectAfterMaxConnAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		f.age = time.Minute
		f.add("a:1")
		c := f.client()
		const callers, each = 20, 300
		var all sync.WaitGroup
		for i := range callers {
			all.Go(func() {
				for range each {
					if _, err := c.Check(t.Context(), bucket.Request{Key: "k", Limit: limit(t, "quota 1000000"), Cost: 1}); err != nil {
						t.Errorf("caller %d: %v", i, err)
					}
					time.Sleep(time.Second)
				}
			})
		}
		all.Wait()
		if n := len(f.requests); n != callers*each {
			t.Errorf("the node received %d times, want %d", n, callers*each)
		}
		if n := f.conns.Load(); n < 4 || n > 6 {
			t.Errorf("%d connections in 5m, want one a minute", n)
		}
	})
}
