package e2e

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/oracle"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

type keyLoad struct {
	key   string
	limit string
	cost  int64

	mu       sync.Mutex
	sent     int                // guarded by mu
	admitted []oracle.Admission // guarded by mu
	denied   oracle.Admission   // the latest denial; guarded by mu
}

// Overloaded limits admit at most burst + rate × length in every window, and at least 98% of that overall.
func TestSteady(t *testing.T) {
	testtier.Long(t)
	fleet := harness.Start(t, 3, raceOptions())
	collectErrors(t, fleet, func(errs *errorList) {
		name := func(s string) string { return fmt.Sprintf("steady/%s", s) }
		demands := []*keyLoad{
			{key: name("user"), limit: "100/s burst 200", cost: 1},
			{key: name("small"), limit: "7/s burst 7", cost: 1},
			{key: name("tokens"), limit: "600/s burst 600", cost: 7},
			{key: name("minute"), limit: "1200/m burst 40", cost: 1},
		}
		for _, n := range fleet.Alive() {
			demands = append(demands, &keyLoad{key: fleet.KeyOf(n, name(n.Name), "quota 1"), limit: "50/s burst 50", cost: 1})
		}
		exhaust(t, errs, fleet, demands)
		for _, d := range demands {
			d.verify(t, errs)
		}
	})
}

func exhaust(t *testing.T, errs *errorList, fleet *harness.Fleet, demands []*keyLoad) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), *steadyFor+harness.Hang)
	defer cancel()
	base := time.Now()
	clients := fleet.Clients()
	var callers sync.WaitGroup
	for _, d := range demands {
		for _, c := range clients {
			callers.Go(func() { d.run(ctx, errs, c, base) })
		}
	}
	callers.Wait()
}

func (d *keyLoad) run(ctx context.Context, errs *errorList, c harness.Client, base time.Time) {
	check := harness.Check{Key: d.key, Limit: d.limit, Cost: &d.cost}
	for time.Since(base) < *steadyFor {
		called := time.Since(base)
		a, err := c.Check(ctx, check)
		returned := time.Since(base)
		if err != nil || a.Source == "degraded" {
			errs.Errorf("check of %s = %+v, %v; want a decision of its holder", d.key, a, err)
			return
		}
		d.record(a.Allowed, oracle.Admission{Called: called, Returned: returned, Cost: d.cost})
		if !a.Allowed {
			time.Sleep(time.Millisecond) // leaves the CPU to the nodes
		}
	}
}

func (d *keyLoad) record(allowed bool, check oracle.Admission) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sent++
	switch {
	case allowed:
		d.admitted = append(d.admitted, check)
	case check.Called > d.denied.Called:
		d.denied = check
	}
}

func (d *keyLoad) verify(t *testing.T, errs *errorList) {
	t.Helper()
	limit, err := bucket.ParseLimit(d.limit)
	if err != nil {
		t.Fatal(err)
	}
	if w := oracle.Worst(limit, d.admitted); w.Over(limit) > 0 {
		errs.Errorf("%s, %s: %v, %d more than the limit", d.key, d.limit, w, w.Over(limit))
	}
	if d.denied.Called == 0 {
		t.Logf("%s, %s: %d checks were not more than the limit admits", d.key, d.limit, d.sent)
		return // the machine is too slow to send more
	}
	// A denial means that all tokens refilled before its call were taken, by checks that started
	// before it returned.
	supply := harness.Supply(limit, d.admitted, d.denied.Called)
	var got int64
	for _, a := range d.admitted {
		if a.Called <= d.denied.Returned {
			got += a.Cost
		}
	}
	t.Logf("%s, %s: %d tokens admitted of %d requested, %.1f %% of %d",
		d.key, d.limit, got, int64(d.sent)*d.cost, 100*float64(got)/float64(supply), supply)
	if float64(got+d.cost) < 0.98*float64(supply) { // less than one cost may remain
		errs.Errorf("%s, %s: %d tokens admitted until a denial %v after the start, want at least 98 %% of %d",
			d.key, d.limit, got, d.denied.Called, supply)
	}
}

// A queued limit holds when each request is counted at its scheduled time.
func TestQueue(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 3, harness.Options{})
	clients := fleet.Clients()
	collectErrors(t, fleet, func(errs *errorList) {
		overflowQueue(t, errs, clients, "queue")
	})
}

// overflowQueue sends 15 more checks than burst and queue hold.
func overflowQueue(t *testing.T, errs *errorList, clients []harness.Client, key string) {
	t.Helper()
	const text = "50/s burst 5 queue 40"
	limit, err := bucket.ParseLimit(text)
	if err != nil {
		t.Fatal(err)
	}
	ctx := testContext(t)
	base := time.Now()
	var mu sync.Mutex
	var admitted []oracle.Admission
	denied := 0
	concurrently(60, func(i int) {
		called := time.Since(base)
		a, err := clients[i%len(clients)].Check(ctx, harness.Check{Key: key, Limit: text})
		returned := time.Since(base)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil:
			errs.Errorf("%v", err)
		case a.Allowed:
			turn := returned + time.Duration(a.DelayMS)*time.Millisecond // the delay is 0 if the node itself has waited
			admitted = append(admitted, oracle.Admission{Called: called, Returned: turn, Cost: 1})
		default:
			denied++
		}
	})
	if w := oracle.Worst(limit, admitted); w.Over(limit) > 0 {
		errs.Errorf("%s: %v, %d more than the limit", text, w, w.Over(limit))
	}
	if got := len(admitted); got < 45 || got+denied != 60 {
		errs.Errorf("%s: %d admitted and %d denied of 60 concurrently, want at least burst and queue, 45, admitted", text, got, denied)
	}
}
