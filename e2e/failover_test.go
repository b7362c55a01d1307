package e2e

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/oracle"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Checks of a frozen node's keys wait for failover instead of being rejected. Other keys are unaffected.
func TestFrozenNode(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	const limit = "quota 100"
	fleet := harness.Start(t, 3, harness.Options{Args: []string{"--holder-wait", "30s"}}) // for slow machines
	frozen := fleet.Node("c")
	lost, kept := fleet.KeyOf(frozen, "frozen", limit), fleet.KeyOf(fleet.Node("a"), "frozen", limit)
	clients := []harness.Client{fleet.Node("a").HTTP(), fleet.Node("b").GRPC()}
	for _, c := range clients { // opens the connections
		mustCheck(t, c, harness.Check{Key: lost, Limit: limit, Cost: new(int64(0))})
	}

	frozen.Pause()
	forEachClient(t, clients, func(t *testing.T, c harness.Client) {
		if a := mustCheck(t, c, harness.Check{Key: lost, Limit: limit, OnLost: "deny"}); !a.Allowed || a.Node == frozen.Name {
			t.Errorf("check of a key on a frozen node = %+v, want it allowed by the successor", a)
		}
		if a := mustCheck(t, c, harness.Check{Key: kept, Limit: limit, OnLost: "deny"}); a.Source != "degraded" && !a.Allowed {
			t.Errorf("check of a key on a live node = %+v, want allowed", a)
		}
	})

	frozen.Resume()
	fleet.WaitAgreed()
	for _, c := range append(clients, frozen.HTTP()) {
		if a := mustCheck(t, c, harness.Check{Key: lost, Limit: limit}); a.Source == "degraded" || !a.Allowed {
			t.Errorf("%v: after the node resumed, check = %+v, want a holder's response", c, a)
		}
	}
}

func TestFrozenUnderLoad(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const limit = "quota 1000000"
	fleet := harness.Start(t, 3, harness.Options{})
	frozen := fleet.Node("b")
	key := fleet.KeyOf(frozen, "load", limit)
	clients := fleet.Clients()[:2] // clients of a
	ctx := testContext(t)
	var callers sync.WaitGroup
	for i := range 50 {
		callers.Go(func() {
			for ctx.Err() == nil {
				a, err := clients[i%2].Check(ctx, harness.Check{Key: key, Limit: limit, OnLost: "allow"})
				if err != nil || !a.Allowed {
					t.Errorf("check = %+v, %v; want allowed by the holder or by on_lost", a, err)
					return
				}
				if a.Source == "degraded" || a.Node != frozen.Name {
					return
				}
			}
		})
	}
	frozen.Pause()
	callers.Wait() // until a degraded response or failover
	frozen.Resume()
	fleet.WaitAgreed()
}

// An outageProbe records the responses for a lost holder's key under one on_lost rule.
type outageProbe struct {
	onLost string
	key    string
	limit  string

	mu       sync.Mutex
	degraded []harness.Answer   // guarded by mu
	admitted []oracle.Admission // degraded admissions; guarded by mu
	lost     time.Duration      // when the holder first missed a check; guarded by mu
}

// Until failover, on_lost share and allow admit degraded checks, and deny waits. After a kill,
// failover may be too fast for any degraded response.
func TestLostHolder(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	t.Run("frozen", func(t *testing.T) {
		gaps := loseHolder(t, (*harness.Node).Pause)
		for _, g := range gaps {
			if (len(g.degraded) == 0) != (g.onLost == "deny") || len(g.admitted) < len(g.degraded) {
				t.Errorf("on_lost %s: %d degraded responses, %d of them allowed; want none with deny, and otherwise only allowed ones",
					g.onLost, len(g.degraded), len(g.admitted))
			}
		}
	})
	t.Run("killed", func(t *testing.T) { loseHolder(t, (*harness.Node).Kill) })
}

func loseHolder(t *testing.T, lose func(*harness.Node)) []*outageProbe {
	t.Helper()
	fleet := harness.Start(t, 3, harness.Options{Args: []string{"--holder-wait", "30s"}}) // for slow machines
	victim := fleet.Node("b")
	gaps := []*outageProbe{
		{onLost: "deny", limit: "1000/s burst 1000"},
		{onLost: "allow", limit: "1000/s burst 1000"},
		{onLost: "share", limit: "30/s burst 30"},
	}
	ctx := testContext(t)
	base := time.Now()
	var callers sync.WaitGroup
	for _, g := range gaps {
		g.key, g.lost = fleet.KeyOf(victim, "lost/"+g.onLost, g.limit), 2*harness.Hang
		for _, survivor := range fleet.Others(victim) {
			for _, c := range []harness.Client{survivor.HTTP(), survivor.GRPC()} {
				callers.Go(func() { g.run(ctx, t, c, victim.Name, base) })
			}
		}
	}
	lose(victim)
	callers.Wait()
	victim.Resume() // has no effect on a killed node
	fleet.WaitAgreed()

	lost := gaps[0].lost
	for _, g := range gaps {
		lost = min(lost, g.lost)
	}
	for _, g := range gaps {
		g.verify(t, lost)
	}
	return gaps
}

// run sends checks until a new holder responds.
func (g *outageProbe) run(ctx context.Context, t *testing.T, c harness.Client, victim string, base time.Time) {
	for {
		called := time.Since(base)
		a, err := c.Check(ctx, harness.Check{Key: g.key, Limit: g.limit, OnLost: g.onLost})
		returned := time.Since(base)
		if err != nil {
			t.Errorf("on_lost %s: %v", g.onLost, err)
			return
		}
		degraded := a.Source == "degraded"
		g.mu.Lock()
		if degraded || a.Node != victim {
			g.lost = min(g.lost, called)
		}
		if degraded {
			g.degraded = append(g.degraded, a)
			if a.Allowed {
				g.admitted = append(g.admitted, oracle.Admission{Called: called, Returned: returned, Cost: 1})
			}
		}
		g.mu.Unlock()
		if !degraded && a.Node != victim {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// verify checks the responses against the rule. No node noticed the loss before lost.
func (g *outageProbe) verify(t *testing.T, lost time.Duration) {
	t.Helper()
	allowed := len(g.admitted)
	t.Logf("on_lost %s: %d degraded responses, %d of them allowed", g.onLost, len(g.degraded), allowed)
	switch {
	case g.onLost == "deny" && allowed > 0:
		t.Errorf("on_lost deny: %d of %d degraded responses allowed, want none", allowed, len(g.degraded))
	case g.onLost == "allow" && allowed < len(g.degraded):
		t.Errorf("on_lost allow: %d of %d degraded responses allowed, want all", allowed, len(g.degraded))
	case g.onLost == "share":
		g.verifyShares(t, lost)
	}
	for _, a := range g.degraded {
		if !a.Allowed && a.RetryAfterMS == 0 {
			t.Errorf("on_lost %s: denied without a retry delay: %+v", g.onLost, a)
			return
		}
	}
}

// verifyShares checks that each survivor admitted at most its share of the rate, starting empty.
func (g *outageProbe) verifyShares(t *testing.T, lost time.Duration) {
	t.Helper()
	const rate = 20 // two thirds of 30 tokens per second
	slices.SortFunc(g.admitted, func(a, b oracle.Admission) int { return cmp.Compare(a.Returned, b.Returned) })
	for i, a := range g.admitted {
		since := a.Returned - lost
		if got, most := i+1, rate*since.Seconds(); float64(got) > most {
			t.Errorf("on_lost share: %d tokens in the %v since the holder was lost, want at most %.1f", got, since, most)
			return
		}
	}
}

// A node rejoins under its name, even before the others notice its crash.
func TestRestart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 3, harness.Options{})
	for _, kill := range []bool{true, false} {
		node := fleet.Restart(fleet.Node("b"), kill)
		key := fleet.KeyOf(node, fmt.Sprint("restart/", kill), "quota 10")
		for _, c := range fleet.Clients() {
			if a := mustCheck(t, c, harness.Check{Key: key, Limit: "quota 10"}); !a.Allowed || a.Node != "b" {
				t.Errorf("%v: check of a key on a restarted node = %+v, want allowed by b", c, a)
			}
		}
	}
}

// No check fails, though some may be degraded while membership views differ.
func TestJoinAndLeaveUnderLoad(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	fleet := harness.Start(t, 3, raceOptions())
	clients := []harness.Client{fleet.Node("a").HTTP(), fleet.Node("b").GRPC(), fleet.Node("c").HTTP()}
	ctx := testContext(t)
	var stop atomic.Bool
	var callers sync.WaitGroup
	var served, degraded atomic.Int64
	for i := range 12 {
		callers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				check := harness.Check{Key: fmt.Sprintf("moving/%d/%d", i, n%50), Limit: "1000000/s", OnLost: "allow"}
				a, err := clients[i%len(clients)].Check(ctx, check)
				if err != nil || !a.Allowed {
					t.Errorf("check %+v = %+v, %v; want allowed", check, a, err)
					return
				}
				served.Add(1)
				if a.Source == "degraded" {
					degraded.Add(1)
				}
			}
		})
	}
	joined := fleet.Join("d")
	if status := joined.Stop(); status != 0 {
		t.Errorf("exit status of a node that was asked to leave = %d, want 0; it wrote\n%s", status, joined.Log)
	}
	if !strings.Contains(joined.Log.String(), `"msg":"left"`) {
		t.Errorf("a node that left does not say so; it wrote\n%s", joined.Log)
	}
	fleet.WaitAgreed()
	stop.Store(true)
	callers.Wait()
	t.Logf("%d checks served, %d of them degraded", served.Load(), degraded.Load())
}
