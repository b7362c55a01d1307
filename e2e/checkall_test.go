package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// keysOn returns one key held by each live node.
func keysOn(fleet *harness.Fleet, prefix, limit string) []string {
	var keys []string
	for _, n := range fleet.Alive() {
		keys = append(keys, fleet.KeyOf(n, prefix, limit))
	}
	return keys
}

func TestCheckAllDeniedChargesNothing(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 3, raceOptions())
	clients := fleet.Clients()
	for spent := range 3 {
		collectErrors(t, fleet, func(errs *errorList) {
			keys := keysOn(fleet, fmt.Sprintf("denied/%d", spent), "quota 5")
			if a := mustCheck(t, clients[0], harness.Check{Key: keys[spent], Limit: "quota 5", Cost: new(int64(5))}); !a.Allowed {
				errs.Errorf("spend %q: %+v", keys[spent], a)
			}
			for _, c := range clients {
				denyAll(t, errs, c, keys, spent)
			}
		})
	}
}

// denyAll checks all keys together, and verifies that none is charged. Each has a quota of 5, and
// one is spent.
func denyAll(t *testing.T, errs *errorList, c harness.Client, keys []string, spent int) {
	t.Helper()
	const limit = "quota 5"
	var all []harness.Check
	for _, k := range keys {
		all = append(all, harness.Check{Key: k, Limit: limit, Cost: new(int64(2)), Name: "limit of " + k})
	}
	a, err := c.CheckAll(testContext(t), all...)
	if err != nil {
		t.Fatal(err)
	}
	if want := "limit of " + keys[spent]; a.Allowed || a.DeniedBy != want || a.RetryAfterMS != -1 {
		errs.Errorf("%v: CheckAll with %q spent = %+v, want denied by %q, for good", c, keys[spent], a, want)
	}
	for i, k := range keys {
		want := int64(5)
		if i == spent {
			want = 0
		}
		if got := remainingTokens(t, errs, c, k, limit); got != want {
			errs.Errorf("%v: level of %q = %d after a denied CheckAll, want %d", c, k, got, want)
		}
	}
}

// Concurrent requests are charged to all limits or none, and exhaust the smallest.
func TestCheckAllAtOnce(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	fleet := harness.Start(t, 3, raceOptions())
	clients := fleet.Clients()
	for scarce := range 3 {
		collectErrors(t, fleet, func(errs *errorList) {
			quotas := []int64{1000, 1000, 1000}
			quotas[scarce] = 50
			keys := keysOn(fleet, fmt.Sprintf("atonce/%d", scarce), "quota 1")
			spendAll(t, errs, clients, keys, quotas, scarce)
		})
	}
}

func spendAll(t *testing.T, errs *errorList, clients []harness.Client, keys []string, quotas []int64, scarce int) {
	t.Helper()
	const requests = 400
	ctx := testContext(t)
	var admitted atomic.Int64
	concurrently(requests, func(i int) {
		var all []harness.Check
		for j := range keys {
			k := (i + j) % len(keys) // in all orders
			all = append(all, harness.Check{Key: keys[k], Limit: fmt.Sprintf("quota %d", quotas[k])})
		}
		a, err := clients[i%len(clients)].CheckAll(ctx, all...)
		switch {
		case err != nil:
			errs.Errorf("%v", err)
		case a.Allowed:
			admitted.Add(1)
		case a.DeniedBy != keys[scarce]:
			errs.Errorf("denied by %q, want %q", a.DeniedBy, keys[scarce])
		}
	})
	if got := admitted.Load(); got != quotas[scarce] {
		errs.Errorf("%d of %d admitted, want %d", got, requests, quotas[scarce])
	}
	for k, key := range keys {
		if got, want := remainingTokens(t, errs, clients[0], key,
			fmt.Sprintf("quota %d", quotas[k])), quotas[k]-admitted.Load(); got != want {
			errs.Errorf("level of %q = %d after %d admitted of %d, want %d", key, got, admitted.Load(), quotas[k], want)
		}
	}
}

// Requests may deny each other, so the number admitted varies, but no tokens are lost.
func TestCheckAllInOppositeOrders(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 3, raceOptions())
	clients := fleet.Clients()
	collectErrors(t, fleet, func(errs *errorList) {
		keys := keysOn(fleet, "opposite", "quota 40")[:2]
		contend(t, errs, clients, keys)
	})
}

// contend checks both keys concurrently, and verifies that only admitted requests are charged.
func contend(t *testing.T, errs *errorList, clients []harness.Client, keys []string) {
	t.Helper()
	const limit, quota = "quota 40", 40
	ctx := testContext(t)
	send := func(i int) bool {
		a, err := clients[i%len(clients)].CheckAll(ctx, harness.Check{Key: keys[i%2], Limit: limit},
			harness.Check{Key: keys[1-i%2], Limit: limit})
		if err != nil {
			errs.Errorf("%v", err)
		}
		return a.Allowed
	}
	var admitted atomic.Int64
	concurrently(300, func(i int) {
		if send(i) {
			admitted.Add(1)
		}
	})
	for _, key := range keys {
		if got, want := remainingTokens(t, errs, clients[0], key, limit), quota-admitted.Load(); got != want {
			errs.Errorf("level of %q = %d after %d admitted, want %d", key, got, admitted.Load(), want)
		}
	}
	for i := range quota + 5 {
		if send(i) {
			admitted.Add(1)
		}
	}
	if got := admitted.Load(); got != quota {
		errs.Errorf("%d admitted in all, want %d", got, quota)
	}
}

// Clients that disconnect and retry an ID at any node cannot exceed a limit.
func TestCheckAllSentAgainElsewhere(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 3, raceOptions())
	clients := fleet.Clients()
	const quota, limit = 60, "quota 60"
	var keys []string
	for i := range 6 {
		keys = append(keys, fmt.Sprint("again/", i))
	}
	admitted := make([]atomic.Int64, len(keys))
	ctx := testContext(t)
	concurrently(400, func(i int) {
		rng := rand.New(rand.NewPCG(1, uint64(i)))
		a := rng.IntN(len(keys))
		b := (a + 1 + rng.IntN(len(keys)-1)) % len(keys)
		var both []harness.Check
		for _, k := range []int{a, b} {
			both = append(both, harness.Check{Key: keys[k], Limit: limit, ID: fmt.Sprint("client ", i), Durability: "sync", OnLost: "deny"})
		}
		for range 1 + rng.IntN(2) {
			shortCtx, cancel := context.WithTimeout(ctx, time.Duration(200+rng.IntN(3000))*time.Microsecond)
			_, _ = clients[rng.IntN(len(clients))].CheckAll(shortCtx, both...) // disconnects before the response
			cancel()
		}
		resp, err := clients[rng.IntN(len(clients))].CheckAll(ctx, both...)
		if err != nil {
			t.Errorf("%v", err)
		}
		if resp.Allowed {
			admitted[a].Add(1)
			admitted[b].Add(1)
		}
	})
	for k := range keys {
		if got := admitted[k].Load(); got > quota {
			t.Errorf("%d were admitted by %s, want at most %d", got, limit, quota)
		}
	}
}

func TestCheckAllDeniedWhileANodeMoves(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 4, raceOptions())
	moves, clients := fleet.Alive()[3], fleet.Clients()[:6] // clients of the other nodes, over HTTP and gRPC
	ctx := testContext(t)
	const limit = "quota 1000000"
	var keys []string
	for i := range 30 {
		keys = append(keys, fmt.Sprint("moving/", i))
	}
	if a := mustCheck(t, clients[0], harness.Check{Key: "spent", Limit: "quota 3", Cost: new(int64(3))}); !a.Allowed {
		t.Fatalf("spend: %+v", a)
	}
	var done atomic.Bool
	var senders sync.WaitGroup
	send := func(rng *rand.Rand) {
		for !done.Load() {
			all := []harness.Check{{Key: "spent", Limit: "quota 3", ID: fmt.Sprint(rng.Uint64()), OnLost: "deny"}}
			for range 4 {
				all = append(all, harness.Check{Key: keys[rng.IntN(len(keys))], Limit: limit, OnLost: "deny"})
			}
			if a, err := clients[rng.IntN(len(clients))].CheckAll(ctx, all...); err != nil || a.Allowed {
				t.Errorf("%+v, %v; want it denied", a, err)
			}
		}
	}
	for i := range clients {
		senders.Go(func() { send(rand.New(rand.NewPCG(2, uint64(i)))) })
	}
	for range 3 {
		moves = fleet.Restart(moves, false)
	}
	done.Store(true)
	senders.Wait()
	fleet.WaitAgreed()
	collectErrors(t, fleet, func(errs *errorList) {
		missing, low := int64(0), ""
		for _, k := range keys {
			if got := remainingTokens(t, errs, clients[0], k, limit); got != 1_000_000 {
				missing += 1_000_000 - got
				low += fmt.Sprintf(" %s=%d", k, got)
			}
		}
		givenUp := int64(0) // nonzero only after a 10 s stall
		for _, n := range fleet.Others(moves) {
			givenUp += int64(metric(t, n, "noria_refunds_given_up_total"))
		}
		if missing > givenUp {
			errs.Errorf("%d tokens are missing after denials alone, of which the nodes gave up %d:%s", missing, givenUp, low)
		}
	})
}
