package chaos

import (
	"context"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/chaos/nodeapi"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A budget is a sync quota that is saved to disk. A Plan configures a chaos run, and Judge checks
// its history: the verdict is Kept if all guarantees held. Its Spending counts spend that the
// cluster lost (Forgotten) and budgets that were unreadable at the end (Unread). Undone lists
// skipped or incomplete steps.

// A budgetCluster fakes three nodes with ideal budgets and one planted bug. Without a quorum, it
// rejects all checks.
type budgetCluster struct {
	Fleet // unused methods

	bug string

	mu       sync.Mutex
	up       map[string]bool
	spent    map[string]int64 // by key
	reserved map[string]int64 // by request ID
	last     Check            // the last admitted check
	locked   bool             // new keys follow cold_start
	started  time.Time        // when the last node started
}

// at calls do with b.mu held, after the delay of a network. It fails if the node is not up.
func (b *budgetCluster) at(node string, do func()) error {
	time.Sleep(time.Millisecond)
	b.mu.Lock()
	defer b.mu.Unlock()
	if node != "" && !b.up[node] {
		return nodeapi.ErrUnreachable
	}
	do()
	return nil
}

func (b *budgetCluster) Start(_ context.Context, node string) error {
	return b.at("", func() { b.up[node] = true })
}

func (b *budgetCluster) StartTogether(_ context.Context, nodes []string) error {
	time.Sleep(300 * time.Millisecond)
	return b.at("", func() {
		for _, node := range nodes {
			b.up[node], b.started = true, time.Now()
		}
		switch b.bug {
		case "a start forgets the last charge":
			b.spent[b.last.Key] -= b.last.Cost
		case "a start forgets reservations":
			clear(b.reserved)
		case "a start locks new keys out":
			b.locked = true
		}
	})
}

func (b *budgetCluster) Kill(_ context.Context, node string) error {
	return b.at(node, func() { delete(b.up, node) })
}

func (b *budgetCluster) LoseDisk(_ context.Context, node string) error {
	return b.at("", func() {
		maps.DeleteFunc(b.spent, func(key string, _ int64) bool { return b.bug == "no replica is saved" && holder(key) == node })
	})
}

func (b *budgetCluster) Close() error { return nil }

func (b *budgetCluster) Check(ctx context.Context, node string, c Check) (Answer, error) {
	return b.CheckAll(ctx, node, []Check{c})
}

func (b *budgetCluster) CheckAll(_ context.Context, node string, checks []Check) (a Answer, err error) {
	if node == "" {
		return a, nodeapi.ErrUnreachable
	}
	err = b.at(node, func() { a = b.decide(checks) })
	return a, err
}

// decide requires b.mu.
func (b *budgetCluster) decide(checks []Check) Answer {
	switch alone := len(b.up) < 2; {
	case alone && b.bug == "a node decides alone":
		return Answer{Allowed: true, Source: "holder"}
	case alone, b.bug == "a quorum rejects for a second" && time.Since(b.started) < time.Second:
		return Answer{Allowed: alone && b.bug == "a minority admits as degraded", Degraded: true}
	}
	for _, c := range checks {
		if b.left(c) < c.Cost {
			return Answer{Source: "holder"}
		}
	}
	for _, c := range checks {
		b.spent[c.Key] += c.Cost
		b.reserved[c.ID], b.last = c.Cost, c
	}
	return Answer{Allowed: true, Source: "holder"}
}

// left returns the tokens of c's key. b.mu must be held.
func (b *budgetCluster) left(c Check) int64 {
	spent, known := b.spent[c.Key]
	if !known && b.locked && c.ColdStart == "empty" {
		return 0
	}
	return Plan{Limits: []Limit{{Limit: c.Limit}}}.withDefaults().Limits[0].parsed.Burst - spent
}

func (b *budgetCluster) Level(_ context.Context, node string, c Check) (left int64, err error) {
	if b.bug == "no holder responds at the end" {
		return 0, nodeapi.ErrUnreachable
	}
	err = b.at(node, func() { left = b.left(c) })
	return left, err
}

func (b *budgetCluster) Settle(_ context.Context, node string, checks []Check) error {
	if node == "" {
		return nodeapi.ErrUnreachable
	}
	return b.at(node, func() {
		for _, c := range checks {
			if reserved, ok := b.reserved[c.ID]; ok {
				b.spent[c.Key] += c.Cost - reserved
				delete(b.reserved, c.ID)
			}
		}
	})
}

// The plan of budgets finds each planted bug, and nothing without one.
func TestBudgetBugs(t *testing.T) {
	testtier.Slow(t)
	text, err := BuiltIn("budgets")
	if err != nil {
		t.Fatal(err)
	}
	p, err := Parse(text, false)
	if err != nil {
		t.Fatal(err)
	}
	p.Rate, p.Keys = 60, 200
	for bug, isFound := range map[string]func(s *Spending) bool{
		"":                                func(s *Spending) bool { return s.Spent > 0 },
		"a start forgets the last charge": func(s *Spending) bool { return s.Forgotten > 0 },
		"no replica is saved":             func(s *Spending) bool { return s.Forgotten > 0 },
		"a node decides alone":            func(s *Spending) bool { return s.Forgotten > 0 },
		"a minority admits as degraded":   func(s *Spending) bool { return s.Forgotten > 0 },
		"a start forgets reservations":    func(s *Spending) bool { return s.Overcharged > 0 && s.WronglyRefused > 0 },
		"a start locks new keys out":      func(s *Spending) bool { return s.Overcharged > 0 && s.WronglyRefused > 0 },
		"a quorum rejects for a second":   func(s *Spending) bool { return s.WronglyRefused > 0 && s.Forgotten == 0 },
		"no holder responds at the end":   func(s *Spending) bool { return s.Unread == s.Budgets },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &budgetCluster{bug: bug, up: map[string]bool{}, spent: map[string]int64{}, reserved: map[string]int64{}}
			time.Sleep(time.Hour) // synctest starts at a month boundary
			h, err := Run(t.Context(), Config{Plan: p, Fleet: b})
			if err != nil {
				t.Fatal(err)
			}
			if v := Judge(h); v.Kept != (bug == "") || !isFound(v.Spending) || len(v.Undone) > 0 {
				t.Errorf("bug %q: %q are broken, spending is %+v, and %+v did not happen", bug, violations(v), v.Spending, v.Undone)
			}
		})
	}
}

func TestBudgetPlanErrors(t *testing.T) {
	for text, want := range map[string]string{
		"steps: [{at: 1s, do: kill-all}]":                                        "set state: true",
		"limits: [{limit: quota 5, durability: sync, reserve: true}]":            "and state: true",
		"state: true\nlimits: [{limit: 5/s, durability: sync, reserve: true}]":   "to be budgets",
		"state: true\nsteps: [{at: 1s, do: kill-all, how: leave}]":               "expected together or in-order",
		"state: true\nsteps: [{at: 1s, do: kill-all, every: 1s}]":                "needs how: in-order",
		"state: true\nsteps: [{at: 1s, do: kill-all, lose_disk: z}]":             "lose_disk: z is not running",
		"state: true\nsteps: [{at: 1s, do: kill, node: a, lose_disk: b}]":        "only kill-all does",
		"state: true\nsteps: [{at: 1s, do: lose-disk}]":                          "needs a node",
		"state: true\ngateways: 1\nsteps: [{at: 1s, do: lose-disk, node: d}]":    "has no disk",
		"state: true\nnodes: 1\nsteps: [{at: 1s, do: kill-all, lose_disk: any}]": "needs two nodes",
	} {
		if _, err := Parse([]byte(text), false); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q): %v, want %q", text, err, want)
		}
	}
	p := New()
	p.State = true
	if _, err := Run(t.Context(), Config{Plan: p, Fleet: newFake(bugs{})}); err == nil || !strings.Contains(err.Error(), "no disks") {
		t.Errorf("Run with state on a cluster that is no Saver: %v", err)
	}
}
