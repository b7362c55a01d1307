package scenario

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const gateSeeds = 40

var (
	seeds   = flag.Uint64("seeds", gateSeeds, "how many scripts TestGeneratedScripts plays")
	from    = flag.Uint64("from", 1, "the first seed")
	reduces = flag.Int("reduce", 150, "the most runs to spend on reducing the first failing script; 0 saves nothing")
	excuses = flag.Bool("excuses", false, "print how much of the generated scripts each excuse covers")
	logs    = flag.Bool("logs", false, "print the nodes' logs")
)

func TestGeneratedScripts(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // more threads only cost CPU time
	coverage := Coverage{}
	for seed := *from; seed < *from+*seeds; seed++ {
		isFirst := !t.Failed()
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := Generate(seed)
			h := Run(t, s, logger(t))
			if *excuses {
				coverage.Add(h)
			}
			violations := Check(h)
			if len(violations) == 0 {
				return
			}
			t.Log(explain(s, h, violations))
			if isFirst && *reduces > 0 {
				path := filepath.Join("testdata", fmt.Sprintf("seed-%d.txt", seed))
				saveReduced(t, path, s, violations[0].Rule, Check, *reduces)
			}
			t.Fail()
		})
	}
	if *excuses {
		fmt.Print(coverage)
	}
}

func TestQuickScripts(t *testing.T) { replay(t, "testdata/quick/*.txt") }

func TestSavedScripts(t *testing.T) {
	testtier.Slow(t)
	replay(t, "testdata/*.txt")
}

func replay(t *testing.T, pattern string) {
	paths, _ := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("no script matches %s", pattern)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			s := readScript(t, path)
			h := Run(t, s, logger(t))
			if len(h.Calls) == 0 {
				t.Fatal("no check was sent, because the cluster never settled")
			}
			if violations := Check(h); len(violations) > 0 {
				t.Fatal(explain(s, h, violations))
			}
		})
	}
}

// saveReduced writes a shorter script that violates the same rule. A candidate must fail twice in a
// row, so that the result does not depend on a rare goroutine order.
func saveReduced(t *testing.T, path string, s Script, rule Rule, check func(*History) []Violation, runs int) {
	fails := func(c Script) bool {
		runs--
		return runs >= 0 && violates(check(Run(t, c, slog.New(slog.DiscardHandler))), rule)
	}
	s = Reduce(s, func(c Script) bool { return fails(c) && fails(c) }) //nolint:staticcheck // runs differ
	if err := os.WriteFile(path, fmt.Appendf(nil, "# Violation: %s.\n%v", rule, s), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Logf("saved as %s:\n%v", path, s)
}

func violates(violations []Violation, r Rule) bool {
	return slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == r })
}

// explain lists the first violation of each rule, the script and the events.
func explain(s Script, h *History, violations []Violation) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d violations in %d checks\n", len(violations), len(h.Calls))
	for i, v := range violations {
		if !violates(violations[:i], v.Rule) {
			fmt.Fprintln(&b, v)
		}
	}
	fmt.Fprintf(&b, "\n%v\n", s)
	for _, e := range h.Events {
		fmt.Fprintln(&b, e.At, e.Verb, e.Node)
	}
	return b.String()
}

func logger(t *testing.T) *slog.Logger {
	if *logs {
		return slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	return slog.New(slog.DiscardHandler)
}

func readScript(t *testing.T, path string) Script {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return mustParse(t, string(text))
}

func mustParse(t *testing.T, text string) Script {
	t.Helper()
	s, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
