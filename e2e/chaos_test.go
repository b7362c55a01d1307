package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestChaosSteady(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	plan := chaos.New()
	plan.Keys, plan.Rate, plan.Duration = 1000, 300, 8*time.Second
	h, v := runPlan(t, plan, chaos.Serve(chaos.ServeConfig{Binary: harness.Build(t), PeerWait: plan.PeerWait}))
	if !v.Kept {
		for _, p := range v.Promises {
			t.Logf("%+v", p)
		}
		t.Errorf("a guarantee was broken, faults are %+v, notes %q", h.Faults, v.Notes)
	}
	if v.Requests.Allowed == 0 || v.Requests.Denied == 0 || v.Promises[0].Key == "" {
		t.Errorf("requests are %+v, the first guarantee %+v; want both allowed and denied, and a key that came near to its limit",
			v.Requests, v.Promises[0])
	}
}

// Limits hold and every request gets a response through joins, leaves, kills and restarts. Timing
// is not verified, because test machines are slow.
//
// With the race detector, handoffs saturate two CPUs and failover takes seconds, so the test runs
// alone, with less load and longer timeouts.
func TestChaosFaults(t *testing.T) {
	testtier.Long(t)
	plan, nodes := chaos.New(), chaos.ServeConfig{Binary: harness.Build(t)}
	plan.Keys, plan.Rate, plan.Duration = 500, 200, 5*time.Minute // the run ends with its steps, in 15 to 60 s
	if os.Getenv(harness.RaceEnv) == "" {
		t.Parallel()
	} else {
		plan.Keys, plan.Rate, plan.PeerWait, plan.Timeout = 125, 50, time.Second, time.Minute
		nodes.Args = []string{"--holder-wait", "30s"}
	}
	nodes.PeerWait = plan.PeerWait
	plan.Steps = []chaos.Step{
		{At: 2 * time.Second, Do: chaos.Join},
		{At: 5 * time.Second, Do: chaos.Leave, Node: "b"},
		{At: 7 * time.Second, Do: chaos.Restart, Node: "a", How: chaos.Kill},
		{At: 11 * time.Second, Do: chaos.Rolling},
	}
	h, v := runPlan(t, plan, chaos.Serve(nodes))
	if len(h.Faults) < 6 || len(h.Undone) > 0 {
		t.Errorf("faults are %+v, and %+v did not happen; want all of them", v.Faults, h.Undone)
	}
	timing := regexp.MustCompile("nobody notices|by its deadline|answered in full again")
	for _, p := range v.Promises {
		if !p.Kept && !timing.MatchString(p.Name) {
			t.Errorf("broken: %+v; the first false rejections are %+v", p, v.Refusals.First)
		}
		t.Logf("%+v", p)
	}
}

func builtInPlan(t *testing.T, name string) chaos.Plan {
	t.Helper()
	harness.AvoidMidnight()
	text, err := chaos.BuiltIn(name)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := chaos.Parse(text, false)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

// budgetPlan returns the budgets plan with a light load and the given steps.
func budgetPlan(t *testing.T, long time.Duration, steps ...chaos.Step) chaos.Plan {
	t.Helper()
	plan := builtInPlan(t, "budgets")
	plan.Keys, plan.Rate, plan.Duration, plan.Steps = 15*int(long/time.Second), 100, long, steps
	return plan
}

// A full-cluster crash causes no lost spend or false rejections, even if one disk is lost.
func TestChaosBudgets(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	plan := budgetPlan(t, 9*time.Second,
		chaos.Step{At: 2 * time.Second, Do: chaos.KillAll, LoseDisk: chaos.Any},
		chaos.Step{At: 6 * time.Second, Do: chaos.KillAll, How: chaos.InOrder, Every: 300 * time.Millisecond})
	h, v := runPlan(t, plan, chaos.Serve(chaos.ServeConfig{Binary: harness.Build(t), PeerWait: plan.PeerWait, State: t.TempDir()}))
	for _, p := range v.Promises {
		if !p.Kept && p.Name != "by its deadline" {
			t.Errorf("broken: %+v", p)
		}
	}
	if t.Failed() || v.Spending == nil || v.Spending.Spent == 0 || v.Requests.Denied == 0 {
		t.Errorf("spending is %+v, requests %+v, rejections %+v, faults %+v; want 0 forgotten, and budgets that are used up",
			v.Spending, v.Requests, v.Refusals, h.Faults)
	}
}

// Through a burst and an overload, real gateways keep the guarantees that do not depend on the machine's speed.
func TestChaosSurges(t *testing.T) {
	testtier.Long(t)
	timing := regexp.MustCompile("normal again|throughput")
	for _, name := range []string{"burst", "overload"} {
		t.Run(name, func(t *testing.T) {
			plan := builtInPlan(t, name)
			_, v := runPlan(t, plan, chaos.Serve(chaos.ServeConfig{Binary: harness.Build(t), PeerWait: plan.PeerWait, State: t.TempDir()}))
			if v.Stopped {
				t.Error("the run did not finish")
			}
			for _, p := range v.Promises {
				if !p.Kept && !timing.MatchString(p.Name) {
					t.Errorf("broken: %s", p.Name)
				}
				t.Logf("%s: %s", p.Name, p.Seen)
			}
		})
	}
}

// allDisksFail plants a fault: all nodes lose their disks if one does.
type allDisksFail struct {
	chaos.Fleet
	chaos.Saver
	chaos.Settler
}

func (f allDisksFail) LoseDisk(ctx context.Context, _ string) error {
	return errors.Join(f.Saver.LoseDisk(ctx, "a"), f.Saver.LoseDisk(ctx, "b"), f.Saver.LoseDisk(ctx, "c"))
}

func TestChaosFindsForgottenSpending(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	plan := budgetPlan(t, 2*time.Second, chaos.Step{At: 1500 * time.Millisecond, Do: chaos.KillAll, LoseDisk: "a"})
	fleet := chaos.Serve(chaos.ServeConfig{Binary: harness.Build(t), PeerWait: plan.PeerWait, State: t.TempDir()})
	_, v := runPlan(t, plan, allDisksFail{fleet, fleet.(chaos.Saver), fleet.(chaos.Settler)})
	if v.Kept || v.Spending == nil || v.Spending.Forgotten == 0 {
		t.Errorf("kept: %v, spending is %+v; want forgotten tokens", v.Kept, v.Spending)
	}
}

// runPlan runs and verifies plan. The run ends soon after the last step, because the duration of
// steps varies widely between machines.
func runPlan(t *testing.T, plan chaos.Plan, fleet chaos.Fleet) (*chaos.History, chaos.Verdict) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), plan.Duration+2*harness.Hang)
	defer cancel()
	c := chaos.Config{Plan: plan, Fleet: fleet}
	if len(plan.Steps) > 0 {
		c.AfterSteps = 3 * time.Second
	}
	h, err := chaos.Run(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	return h, chaos.Judge(h)
}

func TestChaosCommand(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	plan, report := filepath.Join(dir, "plan.yaml"), filepath.Join(dir, "report.html")
	text := "nodes: 3\nrate: 100\nkeys: 200\nduration: 4s\nlimits:\n  - limit: 100/s\nsteps:\n  - {at: 1s, do: pause, node: c, for: 500ms}\n"
	if err := os.WriteFile(plan, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	r := harness.Run(t, nil, "chaos", "--plan", plan, "--report", report)
	kept := strings.Contains(r.Stdout, "All guarantees held.")
	if r.Status != 0 && r.Status != 1 || kept != (r.Status == 0) || !strings.Contains(r.Stdout, "pause") {
		t.Errorf("chaos = %d, %s\n%s\nwant a verdict that agrees with the status, and the pause", r.Status, r.Stdout, r.Stderr)
	}
	if page, err := os.ReadFile(report); err != nil || !strings.Contains(string(page), "pause c") {
		t.Errorf("report has %d bytes without the pause, %v", len(page), err)
	}
}
