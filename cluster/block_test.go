package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A limit bans a key that exceeds it, and each ban counts as a strike; a block is a manual ban.
// Settling as Counted may start a ban, and as Cleared erases spend and strikes. A hold is a charge
// that may still be rolled back. Under bucket.Share, a node that cannot reach a key's holder admits
// its share, an equal fraction of the limit.

// A banCluster has nodes a, b and c. Node b holds the test keys.
type banCluster struct {
	*clustertest.Cluster
	t      *testing.T
	serial atomic.Int64
}

func withBanCluster(t *testing.T, test func(*testing.T, *banCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		setup := clustertest.Setup{Config: func(c *cluster.Config) { c.Ring.Partitions = 64 }}
		f := &banCluster{t: t, Cluster: clustertest.StartWith(t, setup, "a", "b", "c")}
		f.Net.SetLatency(time.Millisecond)
		time.Sleep(time.Second)
		test(t, f)
	})
}

// request returns a request for one token of a new key.
func (f *banCluster) request(l string, d bucket.Durability) bucket.Request {
	return bucket.Request{Key: f.KeyAt("b", fmt.Sprint(f.serial.Add(1))), Limit: limit(f.t, l), Cost: 1, Durability: d}
}

// expect checks r once per word of want ("allowed", "denied" or "banned"), and returns the last decision.
func (f *banCluster) expect(at string, r bucket.Request, want string) (d bucket.Decision) {
	f.t.Helper()
	for i, word := range strings.Fields(want) {
		var err error
		if d, err = f.Node(at).Check(f.t.Context(), r); err != nil || d.Allowed != (word == "allowed") || d.Banned != (word == "banned") {
			f.t.Fatalf("%v at %s, check %d: %+v, %v; want %s", r.Limit, at, i+1, d, err, word)
		}
	}
	return d
}

func (f *banCluster) reservation(r bucket.Request) bucket.Request {
	r.ID, r.Reserve = fmt.Sprint(f.serial.Add(1)), time.Minute
	return r
}

// attempt reserves r, and settles it if it is allowed.
func (f *banCluster) attempt(at string, r bucket.Request, cost int64, outcome bucket.Outcome) bool {
	r = f.reservation(r)
	d, err := f.Node(at).Check(f.t.Context(), r)
	if d.Allowed {
		_, err = f.Node(at).Settle(f.t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID, Cost: cost, Outcome: outcome})
	}
	if err != nil {
		f.t.Error(err)
	}
	return d.Allowed
}

func (f *banCluster) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func TestBanAfterParallelGuesses(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		for _, durability := range []bucket.Durability{bucket.Async, bucket.Sync} {
			r := f.request("sliding 5 per 15m ban 1h to 1d", durability)
			var admitted atomic.Int64
			var all sync.WaitGroup
			for i := range 60 {
				all.Go(func() {
					if f.attempt(f.Names()[i%3], r, 1, bucket.Counted) {
						admitted.Add(1)
					}
				})
			}
			all.Wait()
			if admitted.Load() != 5 {
				t.Errorf("%v: admitted %d, want 5", durability, admitted.Load())
			}
			levels, err := f.Node("a").Levels(t.Context(), []store.Match{{Key: r.Key, Limit: r.Limit}})
			if p := levels[r.Key].Penalty; err != nil || p.Strikes != 1 || p.BannedFor.Round(time.Minute) != time.Hour {
				t.Errorf("%v: %+v, %v; want one strike and a ban of 1h", durability, p, err)
			}
		}
	})
}

// The first denial reaches the holder and begins the ban. Later ones are cached until a reset.
func TestBanIsCached(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		for _, l := range []string{"2/m ban 1h", "sliding 2 per 1m ban 1h"} {
			r := f.request(l, bucket.Async)
			if d := f.expect("a", r, "allowed allowed banned banned"); d.Source != bucket.FromDenial || d.BanBegan {
				t.Errorf("%s: %+v, want a cached denial", l, d)
			}
			f.must(f.Node("c").Reset(t.Context(), r.Key))
			f.expect("a", r, "allowed")
			f.expect("b", r, "allowed banned")
		}
	})
}

// Tokens that another check is about to roll back do not trigger a ban.
func TestBanIgnoresHolds(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		spent := bucket.Request{Key: f.KeyAt("c", "spent"), Limit: limit(t, "quota 1"), Cost: 1}
		f.expect("c", spent, "allowed")
		for at, delay := range map[string]time.Duration{"b": 1500 * time.Microsecond, "c": 500 * time.Microsecond} {
			r := f.request("sliding 1 per 1h ban 1h", bucket.Async)
			var other sync.WaitGroup
			other.Go(func() {
				if ds, err := f.Node("a").CheckAll(t.Context(), []bucket.Request{r, f.reservation(spent)}); err != nil ||
					!ds[0].Allowed || ds[1].Allowed {
					t.Errorf("%+v, %v; want a denial by the second limit", ds, err)
				}
			})
			time.Sleep(delay) // the request reaches b between the take and its refund
			if at == "b" {
				if d, err := f.Node(at).Drain(t.Context(), r); err != nil || d.Allowed || d.Banned {
					t.Errorf("Drain: %+v, %v; want a denial without a ban", d, err)
				}
			}
			f.expect(at, r, "allowed banned")
			other.Wait()
		}
	})
}

// With sync, a change survives a crash immediately after its response.
func TestBanSurvivesCrash(t *testing.T) {
	testtier.Slow(t)
	for name, change := range map[string]func(f *banCluster, at string, r bucket.Request) (want string){
		"denial": func(f *banCluster, at string, r bucket.Request) string {
			f.expect(at, r, "allowed banned")
			return "banned"
		},
		"settlement": func(f *banCluster, at string, r bucket.Request) string {
			f.attempt(at, r, 1, bucket.Counted)
			return "banned"
		},
		"block": func(f *banCluster, at string, r bucket.Request) string {
			f.must(f.Node(at).Block(f.t.Context(), r, time.Hour))
			return "banned"
		},
		"clear": func(f *banCluster, at string, r bucket.Request) string {
			f.attempt(at, r, 0, bucket.Cleared)
			return "allowed allowed banned"
		},
	} {
		for _, c := range []struct{ at, limit, killed string }{{"a", "sliding 2 per 1h", "b a c"}, {"b", "2/h", "b"}} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					saved := startBudgetClusterWith(t, 32, 0, "a", "b", "c")
					f := &banCluster{t: t, Cluster: saved.Cluster}
					r := f.request(c.limit+" ban 1h", bucket.Sync)
					f.expect(c.at, r, "allowed")
					want := change(f, c.at, r)
					saved.kill(strings.Fields(c.killed)...)
					if len(f.Names()) == 0 {
						f.Add("a", "b", "c")
					}
					f.Settle()
					if want == "banned" {
						r.Cost = 0 // so that it begins no new ban
					}
					f.expect("c", r, want)
				})
			})
		}
	}
}

func TestBlockRecallsLeases(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		r := f.request("10000/s", bucket.Async)
		for _, at := range f.Names() {
			for i := 0; f.expect("a", r, "allowed").Source != bucket.FromLease; i++ {
				if i == 1000 {
					t.Fatal("no lease")
				}
			}
			f.must(f.Node(at).Block(t.Context(), r, time.Second))
			f.must(f.Node(at).Block(t.Context(), r, time.Millisecond))
			for range 9 {
				f.expect("a", r, "banned")
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(f.expect("b", r, "banned").RetryAfter + 10*time.Millisecond)
		}
		if err := f.Node("a").Block(t.Context(), r, -time.Second); err == nil {
			t.Error("a negative duration was accepted")
		}
	})
}

func TestSlidingDenialsStayRight(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		for _, s := range []bucket.Settlement{{}, {Outcome: bucket.Cleared}} {
			r := f.request("sliding 2 per 1h", bucket.Async)
			f.expect("a", r, "allowed")
			time.Sleep(2 * time.Second)
			open, both := f.reservation(r), r
			both.Cost = 2
			f.expect("c", open, "allowed")
			cached := f.expect("a", r, "denied denied")
			if d := f.expect("a", both, "denied"); cached.Source != bucket.FromDenial || d.RetryAfter < cached.RetryAfter+time.Second {
				t.Errorf("%+v and %+v, want a cached denial, and a longer wait for two tokens", cached, d)
			}
			f.expect("a", r, "denied")
			s.Key, s.ID = r.Key, open.ID
			_, err := f.Node("c").Settle(t.Context(), s)
			f.must(err)
			if s.Outcome == bucket.Cleared {
				f.expect("a", r, "allowed")
			}
			f.expect("a", r, "allowed denied")
		}
	})
}

func TestSlidingAndBanHaveNoShares(t *testing.T) {
	withBanCluster(t, func(_ *testing.T, f *banCluster) {
		want := map[bucket.Request]string{f.request("30/s", bucket.Async): "allowed"}
		for _, l := range []string{"sliding 30 per 1s", "30/s ban 1m", "window 30 per 1s ban 1m"} {
			want[f.request(l, bucket.Async)] = "denied"
		}
		f.Cut("a")
		time.Sleep(10 * time.Second)
		for r, word := range want {
			r.OnLost = bucket.Share
			f.expect("a", r, word)
		}
	})
}

// A node that knows of a block admits nothing under bucket.Share until expiry or reset. A refund
// does not lift it.
func TestBlockedKeyHasNoShare(t *testing.T) {
	testtier.Slow(t)
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		blocked := func(d time.Duration) bucket.Request {
			r := f.request("60/m", bucket.Async)
			f.expect("a", r, "allowed")
			f.must(f.Node("c").Block(t.Context(), r, d))
			f.expect("a", r, "banned")
			return r
		}
		kept, refunded, lifted, expired := blocked(time.Hour), blocked(time.Hour), blocked(time.Hour), blocked(5*time.Second)
		missed, missedJointly := blocked(time.Hour), blocked(time.Hour)
		_, err := f.Node("c").GiveBack(t.Context(), refunded)
		f.must(err)
		f.must(f.Node("c").Reset(t.Context(), lifted.Key))
		f.Cut("a")
		time.Sleep(20 * time.Second)
		f.expect("a", kept, "denied")
		f.expect("a", refunded, "denied")
		f.expect("a", lifted, "allowed")
		f.expect("a", expired, "allowed")

		// Node a misses these resets, and learns of them from the holder's admissions.
		f.must(f.Node("c").Reset(t.Context(), missed.Key))
		f.must(f.Node("c").Reset(t.Context(), missedJointly.Key))
		time.Sleep(5 * time.Second)
		f.Heal()
		time.Sleep(20 * time.Second)
		f.Settle()
		f.expect("a", missed, "allowed")
		_, err = f.Node("a").CheckAll(t.Context(), []bucket.Request{missedJointly, lifted})
		f.must(err)
		f.Cut("a")
		time.Sleep(20 * time.Second)
		f.expect("a", kept, "denied")
		f.expect("a", missed, "allowed")
		f.expect("a", missedJointly, "allowed")
	})
}
