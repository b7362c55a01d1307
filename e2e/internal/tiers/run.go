package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// A runner calls "go test" once for each package of a module, with the tests of some tiers.
type runner struct {
	goCommand string
	dir       string
	tiers     []string
	race      string // the value of //test:race to select; "" selects all, and turns the race detector off
	jobs      int
	flags     []string // of go test
	out       io.Writer
}

// A suite has the selected tests of one package.
type suite struct {
	path  string
	tests map[string]declaration
}

// run runs all selected tests, even if some fail.
func (r *runner) run(ctx context.Context) ([]result, error) {
	began := time.Now()
	suites, err := r.selectSuites(ctx)
	if err != nil {
		return nil, err
	}
	compile := []string{"-export"} // otherwise concurrent go commands would compile the same dependencies
	for _, s := range suites {
		compile = append(compile, s.path)
	}
	if out, err := r.command(ctx, "list", compile...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile: %w\n%s", err, out)
	}
	var (
		running errgroup.Group
		mu      sync.Mutex
		all     []result // guarded by mu
		failed  []error  // guarded by mu
	)
	running.SetLimit(max(r.jobs, 1))
	for _, s := range suites {
		running.Go(func() error {
			results, text, err := r.test(ctx, s)
			mu.Lock()
			defer mu.Unlock()
			all, failed = append(all, results...), append(failed, err)
			_, err = io.WriteString(r.out, text)
			return err
		})
	}
	err = running.Wait()
	fmt.Fprintf(r.out, "tier %s (race detector: %t) took %v\n", strings.Join(r.tiers, ", "), r.race != "", time.Since(began).Round(time.Second))
	return all, errors.Join(append(failed, err)...)
}

func (r *runner) command(ctx context.Context, verb string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, r.goCommand, append([]string{verb, fmt.Sprintf("-race=%t", r.race != "")}, args...)...)
	cmd.Dir = r.dir
	return cmd
}

// selectSuites returns the packages that have selected tests, the largest first.
func (r *runner) selectSuites(ctx context.Context) ([]suite, error) {
	for _, tier := range r.tiers {
		if err := checkTier(tier); err != nil {
			return nil, err
		}
	}
	list := r.command(ctx, "list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles", "./...")
	list.Stderr = r.out
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	var suites []suite
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p struct {
			ImportPath, Dir           string
			TestGoFiles, XTestGoFiles []string
		}
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		tests, err := readDeclarations(p.Dir, slices.Concat(p.TestGoFiles, p.XTestGoFiles))
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(tests, func(_ string, d declaration) bool {
			return !slices.Contains(r.tiers, d.tier) || r.race != "" && d.race != r.race
		})
		if len(tests) > 0 {
			suites = append(suites, suite{p.ImportPath, tests})
		}
	}
	if len(suites) == 0 {
		return nil, fmt.Errorf("no test is in the tiers %v", r.tiers)
	}
	slices.SortStableFunc(suites, func(a, b suite) int { return len(b.tests) - len(a.tests) })
	return suites, nil
}

// test runs a suite. The text has the package's result line, and the output of tests that failed or did not end.
func (r *runner) test(ctx context.Context, s suite) (results []result, text string, err error) {
	pattern := "^(" + strings.Join(slices.Sorted(maps.Keys(s.tests)), "|") + ")$"
	out, err := r.command(ctx, "test", append([]string{"-json", "-vet=off", "-run", pattern, s.path}, r.flags...)...).CombinedOutput()
	printed := map[string][]string{} // by test; "" for the package
	for line := range bytes.Lines(out) {
		var e struct {
			Action, Test, Output string
			Elapsed              float64
		}
		if json.Unmarshal(line, &e) != nil {
			e.Output = string(line)
		}
		if e.Output != "" && e.Output != "PASS\n" && !strings.HasPrefix(e.Output, "=== ") {
			printed[e.Test] = append(printed[e.Test], e.Output)
		}
		if e.Test == "" || e.Action != "pass" && e.Action != "fail" && e.Action != "skip" {
			continue
		}
		top, _, _ := strings.Cut(e.Test, "/")
		res := result{Package: s.path, Test: e.Test, Outcome: e.Action, Seconds: e.Elapsed, Race: r.race != "", MaySkip: s.tests[top].maySkip}
		if lines := printed[e.Test]; e.Action == "skip" && len(lines) > 0 {
			res.Reason = strings.TrimSpace(strings.Join(lines[:len(lines)-1], "")) // the last line is "--- SKIP"
		}
		if results = append(results, res); e.Action != "fail" {
			delete(printed, e.Test)
		}
	}
	var lines []string
	for _, test := range slices.Backward(slices.Sorted(maps.Keys(printed))) {
		lines = append(lines, printed[test]...)
	}
	if err != nil {
		err = fmt.Errorf("test %s: %w", s.path, err)
		if !slices.ContainsFunc(results, func(r result) bool { return r.Outcome == "fail" }) { // it crashed, or did not compile
			results = append(results, result{Package: s.path, Outcome: "fail", Race: r.race != ""})
		}
	}
	return results, strings.Join(lines, ""), err
}
