package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const sample = `//test:tier slow
package sample

import (
	"os"
	"testing"
)

func TestPasses(t *testing.T) { t.Log("noise") }

//test:mayskip it is optional
func TestOptional(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Skip("not today") }) }

//test:tier interop
//test:race off
func TestSkips(t *testing.T) { t.Skip("no nginx") }

//test:tier long
func TestPassesNot(t *testing.T) { t.Error("wrong sum") }

//test:tier process
func TestExits(t *testing.T) { println("last words"); os.Exit(3) }
`

func sampleRunner(t *testing.T, source string) *runner {
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": source} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return &runner{goCommand: "go", dir: dir, out: io.Discard}
}

// A run has exactly the tests of its tier. Failures and crashes fail it with their output, and undeclared skips fail a strict report.
//
//test:tier slow
//test:race off
func TestRunAndReport(t *testing.T) {
	r := sampleRunner(t, sample)
	for _, tc := range []struct {
		tier, want           string
		passes, passesStrict bool
	}{
		{"slow", "Slowest.*TestPasses.*Skipped: sample TestOptional/sub: .*not today\n2 passed, 0 failed, 1 skipped", true, true},
		{"interop", "UNEXPECTED SKIP: sample TestSkips: .*no nginx\n0 passed, 0 failed, 1 skipped", true, false},
		{"long", "wrong sum.*FAILED: sample TestPassesNot\n0 passed, 1 failed", false, false},
		{"process", "last words.*0 passed, 1 failed", false, false},
	} {
		var out strings.Builder
		r.tiers, r.out = []string{tc.tier}, &out
		results, ran := r.run(t.Context())
		log := filepath.Join(t.TempDir(), "log")
		if err := appendLog(log, results); err != nil {
			t.Fatal(err)
		}
		results, err := readLog(log)
		if err != nil {
			t.Fatal(err)
		}
		lenient, strict := summarize(io.Discard, results, false), summarize(&out, results, true)
		if (ran == nil) != tc.passes || (lenient == nil) != tc.passes || (strict == nil) != tc.passesStrict {
			t.Errorf("%+v: the run returns %v, the report %v, and the strict report %v", tc, ran, lenient, strict)
		}
		if got := out.String(); !regexp.MustCompile("(?s)"+tc.want).MatchString(got) || strings.Contains(got, "noise") {
			t.Errorf("tier %s prints\n%s\nwant %q, and no output of passing tests", tc.tier, got, tc.want)
		}
	}
}

// A mistyped directive or an empty selection is an error, so that no test drops out unnoticed.
//
//test:tier slow
//test:race off
func TestBadSelection(t *testing.T) {
	for _, tc := range []struct{ directive, tier, want string }{
		{"tier lnog", "slow", `sample_test.go:19:1: unknown tier "lnog"`},
		{"race no", "slow", "invalid directive"},
		{"mayskip", "slow", "invalid directive"},
		{"tier long", "fast", `unknown tier "fast"`},
		{"tier long", "unit", "no test"},
	} {
		r := sampleRunner(t, strings.Replace(sample, "tier long", tc.directive, 1))
		r.tiers = []string{tc.tier}
		if _, err := r.selectSuites(t.Context()); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

// The race detector's run leaves out the tests that opt out.
//
//test:tier slow
//test:race off
func TestRaceSelection(t *testing.T) {
	r := sampleRunner(t, sample)
	r.tiers, r.race = []string{"interop", "long"}, "on"
	suites, err := r.selectSuites(t.Context())
	if err != nil || len(suites[0].tests) != 1 || suites[0].tests["TestPassesNot"].tier != "long" {
		t.Errorf("selected %+v, %v; want only TestPassesNot", suites, err)
	}
}
