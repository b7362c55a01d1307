package scenario

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Whatever else a script does, only the steps that a failure needs remain.
func TestReduceKeepsOnlyTheCause(t *testing.T) {
	waitsAfterKill := func(s Script) bool {
		mustParse(t, s.String())
		i := slices.IndexFunc(s.Steps, func(s Step) bool { return s.Verb == Kill })
		return s.DNS && i >= 0 && slices.ContainsFunc(s.Steps[i:], func(s Step) bool { return s.Duration >= 300*time.Millisecond })
	}
	for seed, left := uint64(0), 10; left > 0; seed++ {
		s := Generate(seed)
		if !waitsAfterKill(s) {
			continue
		}
		left--
		got := Reduce(s, waitsAfterKill)
		if !waitsAfterKill(got) || got.State || got.Auto > 0 ||
			len(got.Steps) != 3 || len(got.Steps[0].Nodes) != 1 || got.Steps[2].Duration >= 600*time.Millisecond {
			t.Errorf("seed %d: expected one start, one kill and a short wait, got:\n%v", seed, got)
		}
		if s.String() != Generate(seed).String() {
			t.Errorf("seed %d: Reduce changed its argument", seed)
		}
	}
}

func TestFailingScriptIsReducedAndSaved(t *testing.T) {
	testtier.Long(t)
	known := readScript(t, "testdata/crash-after-replacement.txt")
	padded := mustParse(t, known.String()+"start x\nready\nstop x\ndrained\nunlist c\nwait 1s\n")
	path := filepath.Join(t.TempDir(), "reduced.txt")
	forbidKills := func(h *History) []Violation { // no script violates a real rule
		if slices.ContainsFunc(h.Events, is(Kill)) {
			return []Violation{{Rule: TimeBound}}
		}
		return nil
	}
	saveReduced(t, path, padded, TimeBound, forbidKills, 60)
	if got := readScript(t, path); len(got.Steps) != 2 || got.Steps[1].Verb != Kill {
		t.Errorf("expected a start and a kill, got:\n%v", got)
	}
}
