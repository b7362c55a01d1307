package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// slowestShown is the number of slow tests in a summary.
const slowestShown = 15

// A result is the outcome of one test or subtest.
type result struct {
	Package, Test string
	Outcome       string // pass, fail or skip
	Reason        string // of a skip
	Seconds       float64
	Race, MaySkip bool
}

func (r result) String() string {
	name := strings.TrimPrefix(r.Package, "github.com/noriahq/noria/") + " " + r.Test
	if r.Race {
		name += " (race)"
	}
	return name
}

// appendLog appends the results of one run to a file, as one line.
func appendLog(path string, results []result) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(results), f.Close())
}

// readLog returns the results of all runs in a file.
func readLog(path string) (all []result, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		var results []result
		if err := json.Unmarshal(line, &results); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, results...)
	}
	return all, nil
}

// summarize prints the slowest tests, the skips and the failures. It returns an error if a test failed, or if strict is set and a
// skip was not declared.
func summarize(w io.Writer, results []result, strict bool) error {
	slowest := slices.SortedStableFunc(slices.Values(results), func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	fmt.Fprintln(w, "\nSlowest tests:")
	for _, r := range slowest[:min(len(slowest), slowestShown)] {
		fmt.Fprintf(w, "%7.1fs  %v\n", r.Seconds, r)
	}
	fmt.Fprintln(w)
	count, unexpected := map[string]int{}, 0
	for _, r := range results {
		switch count[r.Outcome]++; {
		case r.Outcome == "fail":
			fmt.Fprintf(w, "FAILED: %v\n", r)
		case r.Outcome == "skip" && strict && !r.MaySkip:
			unexpected++
			fmt.Fprintf(w, "UNEXPECTED SKIP: %v: %s\n", r, r.Reason)
		case r.Outcome == "skip":
			fmt.Fprintf(w, "Skipped: %v: %s\n", r, r.Reason)
		}
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped\n", count["pass"], count["fail"], count["skip"])
	switch {
	case count["fail"] > 0:
		return errors.New("tests failed")
	case unexpected > 0:
		return errors.New("tests were skipped unexpectedly: provide what they need, or run make with STRICT=false")
	}
	return nil
}
