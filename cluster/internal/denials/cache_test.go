package denials

import (
	"errors"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A fixture is a Cache in front of a holder's real Store, in simulated time.
type fixture struct {
	Cache
	t         *testing.T
	store     *store.Store
	directory *peers.Directory
	holder    ring.Member
	term      protocol.Term
	isLate    bool
}

func (f *fixture) Route(ring.Partition) (ring.Member, protocol.Term) { return f.holder, f.term }
func (f *fixture) Holds(ring.Partition) bool                         { return false }
func (f *fixture) IsLate(bucket.Instant) bool                        { return f.isLate }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newFixture(t *testing.T) *fixture {
	f, began := &fixture{t: t, store: must(store.New(store.Config{Partitions: 1})), holder: "b", term: 1}, time.Now()
	now := func() bucket.Instant { return bucket.Instant(time.Since(began)) }
	f.directory = must(peers.New(peers.Config{
		Self: "b", Ring: ring.Params{Partitions: 64}, Now: now,
		OnError: func(*gossip.Member, error) {}, OnResponse: func(*gossip.Member) {},
	}))
	f.directory.SetView(must(f.directory.NewView(new(peers.View), []gossip.Member{{ID: "b"}}, "")))
	f.Cache = Cache{Routes: f, View: f.directory.View, Now: now, Hot: telemetry.NewHotKeys(), PeerWait: time.Second}
	return f
}

// check decides r from the cache, or else at the holder. inFlight runs before the response arrives.
func (f *fixture) check(r bucket.Request, inFlight ...func()) bucket.Decision {
	h := ring.Hash(r.Key)
	d, isDenied, expired := f.Deny(f.t.Context(), h, &r, f.Now()+bucket.Instant(time.Hour), false)
	if isDenied {
		return d
	}
	sent, response := f.Now(), protocol.Response{Holder: f.holder, Term: f.term}
	d = must(f.store.Take(sent, 0, &r))
	for _, event := range inFlight {
		event()
	}
	f.OnResponse(h, r.Key, sent, expired, f.FromResponse(sent, 0, &r, &d, &response), d.Remaining)
	return d
}

func request(text string) bucket.Request {
	return bucket.Request{Key: "key", Limit: bucket.MustParseLimit(text), Cost: 1}
}

// A cached denial is the decision that the holder would make, including its retry time. That is
// too short only if a smaller request has taken tokens since.
func TestCachedDenialMatchesHolder(t *testing.T) {
	for _, text := range []string{"10/s burst 4", "quota 4", "window 4 per 1s", "sliding 4 per 1s", "5/s burst 4 queue 3", "4/s ban 2s"} {
		synctest.Test(t, func(t *testing.T) {
			f, rng := newFixture(t), rand.New(rand.NewPCG(1, 0))
			var admittedAt bucket.Instant
			for step := range 2000 {
				time.Sleep(time.Duration(1+rng.IntN(80)) * time.Millisecond)
				r := request(text)
				r.Cost += rng.Int64N(3)
				if rng.IntN(2) == 0 {
					r.CapDelay(time.Duration(rng.IntN(800)) * time.Millisecond)
				}
				if rng.IntN(50) == 0 {
					f.store.Reset(0, r.Key)
					f.Invalidate(f.Now(), r.Key)
				}
				got := f.check(r)
				if got.Allowed {
					admittedAt = f.Now()
				}
				if got.Source != bucket.FromDenial {
					continue
				}
				want := must(f.store.Take(f.Now(), 0, &r))
				early := want.RetryAfter - got.RetryAfter // Decision.Short rounds down
				isExact, isOutdated := early <= time.Nanosecond && got.TooLate == want.TooLate, admittedAt > f.Find(ring.Hash(r.Key), &r).sentAt
				if got.Allowed || want.Allowed || early < 0 || !isExact && !isOutdated || got.Banned != want.Banned || got.BanBegan {
					t.Fatalf("step %d, %+v:\ncached %+v\nholder %+v", step, r, got, want)
				}
			}
			if f.Hits() < 200 {
				t.Errorf("%s: only %d cache hits", text, f.Hits())
			}
		})
	}
}

// Any event that could hide an invalidation ends a denial, even while its response is in flight.
func TestDenialEndsWhenItMayBeStale(t *testing.T) {
	for name, event := range map[string]func(*fixture){
		"nothing":        func(*fixture) {},
		"invalidation":   func(f *fixture) { f.Invalidate(f.Now(), "key") },
		"expiry":         func(*fixture) { time.Sleep(timing.MaxDenialTTL) },
		"new holder":     func(f *fixture) { f.holder = "c" },
		"new term":       func(f *fixture) { f.term++ },
		"stall":          func(f *fixture) { f.isLate = true },
		"finished stall": func(f *fixture) { f.OnStall(f.Now()) },
		"shutdown":       func(f *fixture) { f.directory.SetView(nil) },
		"new ring": func(f *fixture) {
			table := must(must(ring.NewBuilder(f.View().Table.Params())).Table([]ring.Member{"c"}))
			f.directory.SetView(&peers.View{Table: table, Members: f.View().Members})
		},
		"outage": func(f *fixture) {
			f.directory.OnError(f.View().Member("b"), errors.New("timeout"))
			f.View().Member("b").OnResponse()
		},
	} {
		for _, isInFlight := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f, r := newFixture(t), request("1/h")
				later := func() {
					time.Sleep(time.Millisecond)
					event(f)
				}
				if isInFlight {
					f.check(r, later)
				} else {
					f.check(r)
					later()
				}
				if d := f.check(r); (d.Source == bucket.FromDenial) != (name == "nothing") {
					t.Errorf("after %s (in flight: %v), the source is %v", name, isInFlight, d.Source)
				}
			})
		}
	}
}

func TestDenialCoversOnlyEquivalentRequests(t *testing.T) {
	for name, change := range map[string]func(*bucket.Request){
		"another limit": func(r *bucket.Request) { r.Limit.Burst++ },
		"a request ID":  func(r *bucket.Request) { r.ID = "id" },
		"no cost":       func(r *bucket.Request) { r.Cost = 0 },
	} {
		synctest.Test(t, func(t *testing.T) {
			f, r := newFixture(t), request("1/h")
			f.check(r)
			change(&r)
			if f.check(r).Source == bucket.FromDenial {
				t.Errorf("a request with %s is denied from the cache", name)
			}
		})
	}
}

func TestUncertainDenialIsNotCached(t *testing.T) {
	f, r := newFixture(t), request("1/h")
	for _, isDegraded := range []bool{false, true} {
		for ticket := range uint64(2) {
			d, response := bucket.Decision{RetryAfter: time.Hour, Degraded: isDegraded}, protocol.Response{Holder: "b", Term: 1, Ticket: ticket}
			if isCached := f.FromResponse(0, 0, &r, &d, &response) != nil; isCached != (!isDegraded && ticket == 0) {
				t.Errorf("degraded %v, ticket %d: cached %v", isDegraded, ticket, isCached)
			}
		}
	}
}

// After a denial expires, a crowd gets every token, and sends fewer than two requests per token.
func TestRefreshHoldsBackCrowd(t *testing.T) {
	for tokens := int64(1); tokens <= 5; tokens++ {
		synctest.Test(t, func(t *testing.T) {
			f, r := newFixture(t), request("1/s burst 5")
			for range 5 {
				f.check(r)
			}
			time.Sleep(time.Duration(tokens) * time.Second)
			var forwarded, allowed atomic.Int64
			for range 20 {
				go func() {
					if f.check(r, func() { time.Sleep(time.Duration(forwarded.Add(1)) * time.Millisecond) }).Allowed {
						allowed.Add(1)
					}
				}()
			}
			time.Sleep(f.PeerWait)
			synctest.Wait()
			if allowed.Load() != tokens || forwarded.Load() >= 2*tokens {
				t.Errorf("%d tokens: %d forwarded, %d allowed", tokens, forwarded.Load(), allowed.Load())
			}
		})
	}
}

// If a refresh hangs, other callers wait for PeerWait or their own deadline, and then forward.
func TestWaitForRefreshIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFixture(t), request("1/s")
		f.check(r)
		time.Sleep(time.Second)
		expect := func(deadline time.Duration, noWait bool, want time.Duration) *Denial {
			began := f.Now()
			_, isDenied, expired := f.Deny(t.Context(), ring.Hash(r.Key), &r, began+bucket.Instant(deadline), noWait)
			if took := f.Now().Sub(began); isDenied || took != want {
				t.Errorf("deadline %v, noWait %v: denied %v after %v, want to forward after %v", deadline, noWait, isDenied, took, want)
			}
			return expired
		}
		refresh := expect(time.Hour, false, 0)
		expect(time.Hour, false, f.PeerWait)
		expect(time.Millisecond, false, time.Millisecond)
		expect(time.Hour, true, 0)
		time.AfterFunc(time.Millisecond, func() { f.AbortRefresh(refresh) })
		expect(time.Hour, false, time.Millisecond)
	})
}

func TestDeniedRefreshDoesNotDenySmallerWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, small := newFixture(t), request("1/s burst 2")
		f.check(small)
		f.check(small)
		time.Sleep(time.Second)
		large := small
		large.Cost = 2
		go f.check(large, func() { time.Sleep(time.Millisecond) })
		synctest.Wait()
		if d := f.check(small); !d.Allowed {
			t.Errorf("with one token left: %+v", d)
		}
	})
}

// An atomic check is denied by exactly the key that has a denial, even among keys of the same set.
func TestDenyAny(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, spent, other := newFixture(t), request("1/h"), request("1/h")
		for i := 0; other.Key == spent.Key || f.setOf(ring.Hash(other.Key)) != f.setOf(ring.Hash(spent.Key)); i++ {
			other.Key = strconv.Itoa(i)
		}
		f.check(spent)
		f.Invalidate(f.Now(), other.Key)
		if ds, _ := f.DenyAny(t.Context(), []bucket.Request{other, spent}, 1); len(ds) != 2 || !ds[0].Allowed || ds[1].Allowed {
			t.Errorf("decisions: %+v", ds)
		}
	})
}

// Only a real admission by the holder, after the block, shows that the block was lifted.
func TestBlockEndsOnEvidenceOrExpiry(t *testing.T) {
	for flaws := range 1 << 4 {
		var b Blocks
		b.Add(1, "key", 9)
		r, d := bucket.Request{Key: "key", Cost: int64(1 - flaws&1)}, bucket.Decision{Allowed: flaws&2 == 0, Degraded: flaws&4 != 0}
		b.OnDecision(bucket.Instant(1-flaws>>3), &r, &d)
		if b.Has(9, "key") != (flaws != 0) || b.Has(10, "key") {
			t.Errorf("flaws %04b: blocked %v before the expiry, and %v at it", flaws, b.Has(9, "key"), b.Has(10, "key"))
		}
	}
}
