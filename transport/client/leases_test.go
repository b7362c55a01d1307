package client_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/client"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// A lease renewal reports the tokens that the client keeps (Rest) and returns (Back). The response
// has those it may spend (Held), and those set aside for its next renewal (Next).

// Leases decide 99% of a hot key's checks, and Close refunds the rest.
func TestLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		overGRPC := clustertest.Setup{
			Transport: func(n *clustertest.Net, host string) protocol.Transport { return &lazyTransport{net: n, host: host} },
		}
		f := newLeaseFixtureWith(t, overGRPC, "2000/s burst 1000000", "a", "b", "c")
		f.spendHalf()
		c, host := f.client("b")
		f.load(time.Second, 2000, c)
		f.leased()
		f.load(2*time.Second, 2000, c)
		if got := f.leased(); got < 0.99 {
			t.Errorf("%v of the checks were decided by leases, want 0.99", got)
		}
		f.Net.Freeze(host) // the client can decide only by its own lease
		if d := f.check(c); !d.Allowed || d.Source != bucket.FromLease || d.Node != "a" || d.Remaining <= 0 || d.ResetAfter <= 0 {
			t.Errorf("check without a network = %+v, want it allowed by tokens of a", d)
		}
		f.Net.Thaw(host)
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		time.Sleep(2 * time.Second) // until the holder has the tokens of b's lease again
		if lost := f.lost(); lost != 0 {
			t.Errorf("%d tokens are lost", lost)
		}
	})
}

// Clients and nodes together admit the full limit, and no more.
func TestLeaseShared(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for _, l := range []string{"300/s burst 500", "300/s burst 100", "200/s burst 1500"} {
		t.Run(l, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newLeaseFixture(t, l, "a", "b", "c")
				one, _ := f.client("a")
				two, _ := f.client("b")
				three, _ := f.client("c", "b")
				const secs = 2
				f.load(secs*time.Second, 500, one, two, three, f.Node("a"), f.Node("b"))
				most := f.limit.Burst + secs*f.limit.Tokens
				t.Logf("%d of %d admitted, %v", len(f.admitted), most, f.sources)
				if over := f.overshoot(); over > 0 || int64(len(f.admitted)) < most*95/100 {
					t.Errorf("%d tokens beyond the limit, %d of %d admitted; want 0, and 95%%", over, len(f.admitted), most)
				}
			})
		})
	}
}

func TestLeaseNeverExceedsLimitUnderFaults(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	type victim struct {
		client *client.Client
		host   string
	}
	faults := map[string]struct {
		do   func(f *leaseFixture, v victim)
		lost int64 // admitted tokens that the bucket may forget
	}{
		"client is killed": {do: func(f *leaseFixture, v victim) { f.Net.Kill(v.host) }},
		"client is frozen": {
			do: func(f *leaseFixture, v victim) { f.Net.Freeze(v.host); time.Sleep(time.Second); f.Net.Thaw(v.host) },
		},
		"client closes":          {do: func(_ *leaseFixture, v victim) { v.client.Close() }},
		"node of client is lost": {do: func(f *leaseFixture, _ victim) { f.Kill("b") }},
		"node of client freezes": {do: func(f *leaseFixture, _ victim) { f.Freeze("b"); time.Sleep(time.Second); f.Thaw("b") }},
		"holder leaves":          {do: func(f *leaseFixture, _ victim) { f.Leave("a") }},
		"nodes join":             {do: func(f *leaseFixture, _ victim) { f.Add("e", "f", "g") }},
		// tokens of 20 ms, and of the time of one message
		"holder is lost": {do: func(f *leaseFixture, _ victim) { f.Kill("a") }, lost: 300 * 25 / 1000 * 4},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newLeaseFixture(t, "300/s burst 300", "a", "b", "c", "d")
				one, host := f.client("b")
				two, _ := f.client("b", "c")
				three, _ := f.client("d")
				all := []checker{one, two, three, f.Node("d")}
				f.load(time.Second, 200, all...)
				done := make(chan struct{})
				go func() {
					defer close(done)
					fault.do(f, victim{one, host})
				}()
				f.load(2*time.Second, 200, all...)
				<-done
				t.Logf("%d admitted, %d failed, %v", len(f.admitted), f.failed, f.sources)
				if over := f.overshoot(); over > fault.lost {
					t.Errorf("%d tokens beyond the limit, want at most %d", over, fault.lost)
				}
				if len(f.admitted) < 300+3*300/2 {
					t.Errorf("only %d admitted", len(f.admitted))
				}
			})
		})
	}
}

// overshootAfterStall stalls a client, drains it and the holder, and returns the tokens admitted
// beyond the limit.
func overshootAfterStall(t *testing.T, bug *bug) (over int64) {
	for _, silent := range []time.Duration{0, 450 * time.Millisecond, 600 * time.Millisecond, 800 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			f := newLeaseFixture(t, "10000/s burst 1000", "a", "b")
			c, host := f.clientWith(bug, "b")
			f.load(600*time.Millisecond, 1500, c)
			f.Net.Freeze(host)
			time.Sleep(silent)
			f.drain(c)
			f.drain(f.Node("a"))
			over = max(over, f.overshoot())
		})
	}
	return over
}

// overshootUnderContention does the same with demand above the limit.
func overshootUnderContention(t *testing.T, bug *bug) (over int64) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "400/s burst 1000", "a", "b")
		one, _ := f.clientWith(bug, "a")
		two, _ := f.clientWith(bug, "b")
		f.load(2*time.Second, 700, one, two)
		over = f.overshoot()
	})
	return over
}

// Leases and bucket together never exceed the burst, and planted bugs are detected.
func TestLeaseExact(t *testing.T) {
	if over := max(overshootAfterStall(t, nil), overshootUnderContention(t, nil)); over > 0 {
		t.Errorf("%d tokens beyond the limit", over)
	}
	for name, planted := range map[string]struct {
		over func(*testing.T, *bug) int64
		bug  bug
	}{
		"a lease lasts too long":     {overshootAfterStall, bug{after: func(a *pb.LendResponse) { a.LeaseNs *= 2 }}},
		"spent tokens are kept":      {overshootUnderContention, bug{before: func(q *pb.LendRequest) { q.Rest += 100 }}},
		"kept tokens are refunded":   {overshootUnderContention, bug{before: func(q *pb.LendRequest) { q.Back += q.Rest / 2 }}},
		"tokens set aside are spent": {overshootUnderContention, bug{after: func(a *pb.LendResponse) { a.Held += a.Next }}},
	} {
		over := planted.over(t, &planted.bug)
		t.Logf("%s: %d tokens beyond the limit", name, over)
		if over <= 0 {
			t.Errorf("the test does not find that %s", name)
		}
	}
}

func TestLeaseExpiresDuringStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "1000/s", "a", "b")
		c, host := f.client("b")
		f.load(time.Second, 300, c)
		f.Net.Freeze(host)
		if d := f.check(c); d.Source != bucket.FromLease {
			t.Fatalf("%+v, want a decision by a lease", d)
		}
		time.Sleep(time.Second)
		if d := f.check(c); d.Allowed {
			t.Errorf("%+v a second after the last message from the holder, want no decision", d)
		}
	})
}

// Reset refills the bucket except for leased tokens.
func TestLeaseReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "1000/s burst 100000", "a", "b")
		f.spendHalf()
		c, _ := f.client("b")
		f.load(time.Second, 1000, c)
		if err := c.Reset(t.Context(), f.key); err != nil {
			t.Fatal(err)
		}
		if leased, left := f.leased(), f.level(); leased < 0.5 || left < 99_000 || left == 100_000 {
			t.Errorf("%d tokens after Reset, with %v of the checks leased; want all but the lent ones, and 99,000 at least", left, leased)
		}
	})
}

// Crashed clients cost at most one second of refill in total, and nothing under a slow limit.
func TestLeaseOfUnclosedClients(t *testing.T) {
	testtier.Slow(t)
	for l, most := range map[string]int64{"1000/s burst 1000000": 1000, "100/m burst 100000": 0, "500/h burst 100000": 0} {
		synctest.Test(t, func(t *testing.T) {
			f := newLeaseFixture(t, l, "a", "b")
			f.spendHalf()
			for range 20 {
				c, host := f.client("b")
				f.load(200*time.Millisecond, 1000, c)
				f.Net.Kill(host)
				time.Sleep(600 * time.Millisecond)
			}
			time.Sleep(2 * time.Second)
			if lost, leased := f.lost(), f.leased(); lost < 0 || lost > most || (leased > 0) != (most > 0) {
				t.Errorf("%s: %d tokens are lost, with %v of the checks leased; want %d at most", l, lost, leased, most)
			}
		})
	}
}

func TestLeaseSkipsIneligibleRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "10000/s burst 5000", "a", "b")
		c, _ := f.client("a")
		f.load(time.Second, 1000, c)
		for name, change := range map[string]func(r *bucket.Request){
			"with an id":       func(r *bucket.Request) { r.ID = "x" },
			"for a level":      func(r *bucket.Request) { r.Cost = 0 },
			"to be replicated": func(r *bucket.Request) { r.Durability = bucket.Sync },
			"to reserve":       func(r *bucket.Request) { r.ID, r.Reserve = "y", time.Minute },
			"of another limit": func(r *bucket.Request) { r.Limit.Burst++ },
		} {
			r := bucket.Request{Key: f.key, Limit: f.limit, Cost: 1}
			if d, err := c.Check(t.Context(), r); err != nil || d.Source != bucket.FromLease {
				t.Errorf("check before one %s = %+v, %v, want one by a lease", name, d, err)
			}
			change(&r)
			if d, err := c.Check(t.Context(), r); err != nil || !d.Allowed || d.Source != bucket.FromHolder {
				t.Errorf("check %s = %+v, %v, want one by the holder", name, d, err)
			}
			time.Sleep(50 * time.Millisecond)
		}
		if _, err := c.Check(t.Context(), bucket.Request{Key: f.key, Limit: f.limit, Cost: 1, Reserve: time.Minute}); err == nil {
			t.Error("a reservation without an id is accepted")
		}
	})
}

// A denial by another limit refunds the lease.
func TestLeaseInCheckAll(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "2000/s burst 1000000", "a", "b")
		f.spendHalf()
		c, _ := f.client("b")
		admitted, denied, leased := 0, 0, 0
		check := func(user string) {
			rs := []bucket.Request{
				{Key: f.key, Limit: f.limit, Cost: 1},
				{Key: user, Limit: limit(t, "quota 1"), Cost: 1},
				{Key: "rare", Limit: limit(t, "quota 10000"), Cost: 1},
			}
			ds, err := c.CheckAll(t.Context(), rs)
			if err != nil || len(ds) != len(rs) {
				t.Fatalf("%+v, %v", ds, err)
			}
			switch {
			case ds.Allowed():
				admitted++
			case ds.DeniedBy() != 1:
				t.Fatalf("%+v, want a denial by the user's quota", ds)
			default:
				denied++
			}
			if ds[0].Source == bucket.FromLease {
				leased++
			}
		}
		for i := range 1000 {
			user := fmt.Sprint("user ", i)
			check(user)
			check(user)
			time.Sleep(time.Millisecond)
		}
		if admitted != 1000 || denied != 1000 || leased < 1900 {
			t.Errorf("%d admitted, %d denied, %d by leases; want 1000, 1000 and nearly all", admitted, denied, leased)
		}
		c.Close()
		time.Sleep(2 * time.Second)
		if lost := f.lost() - int64(admitted); lost != 0 {
			t.Errorf("%d tokens are lost", lost)
		}
	})
}

func TestLeaseBackoffAtOlderNode(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, "a:1")
		requests := 0
		count := &bug{before: func(*pb.LendRequest) { requests++ }}
		c, err := client.New(client.Config{Targets: []string{"a:1"}, DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(f.dial), grpc.WithStreamInterceptor(count.open),
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for range 25_000 {
			d, err := c.Check(t.Context(), bucket.Request{Key: "k", Limit: limit(t, "10000/s"), Cost: 1})
			if err != nil || !d.Allowed || d.Source != bucket.FromHolder {
				t.Fatalf("%+v, %v", d, err)
			}
			time.Sleep(time.Millisecond)
		}
		if requests < 1 || requests > 3 {
			t.Errorf("the node was asked for a lease %d times in 25 s, want 3 at most", requests)
		}
	})
}

func TestNoLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLeaseFixture(t, "10000/s burst 1000", "a")
		c, err := client.New(client.Config{Targets: []string{f.api("a")}, NoLeases: true, DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return f.Net.Dial(ctx, f.Net.Host(), addr) }),
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		f.load(time.Second, 1000, c)
		if f.leased() > 0 || f.failed > 0 {
			t.Errorf("some checks were decided by leases, or %d failed", f.failed)
		}
	})
}
