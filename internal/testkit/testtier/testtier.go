// Package testtier keeps Noria's slower tests out of a plain "go test ./...". It is only for the tests
// of this repository, and is in bucket because every layer may import from there.
//
// A test names its tier in its first statement, where the Makefile looks for it:
//
//	func TestQuotaSurvivesRestart(t *testing.T) {
//		testtier.Process(t)
//
// The test is skipped unless the environment variable TEST_TIER is "all", or lists the tier in
// lowercase, as in TEST_TIER=slow,process. A test that names no tier always runs.
package testtier

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Slow marks a test that needs much CPU time, or a tool other than Go. The gate ("make gate", the
// CI check) runs it.
func Slow(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t, "slow")
}

// Realtime marks a test with in-process nodes on the real clock. The gate runs it under the race
// detector, and never next to a simulation.
func Realtime(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t, "realtime")
}

// Process marks one of the few tests with real processes that the gate runs.
func Process(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t, "process")
}

// Long marks a test of any kind that the gate leaves to "make test-all".
func Long(t testing.TB) {
	t.Helper()
	skipUnlessSelected(t, "long")
}

// SkipUnderRace skips a test that measures allocations, or that is too slow for the race detector.
// It follows the test's tier, if there is one.
func SkipUnderRace(t testing.TB) {
	t.Helper()
	if raceEnabled {
		t.Skip("this test does not run under the race detector")
	}
}

// Missing ends a test that lacks a tool or a privilege, which the message names. The test is
// skipped, or fails if TEST_STRICT is "true", so that CI cannot pass without running it.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("TEST_STRICT") == "true" {
		t.Fatalf(format+" (set TEST_STRICT=false to skip this test)", args...)
	}
	t.Skipf(format, args...)
}

func skipUnlessSelected(t testing.TB, tier string) {
	t.Helper()
	selected := strings.Split(os.Getenv("TEST_TIER"), ",")
	if !slices.Contains(selected, tier) && !slices.Contains(selected, "all") {
		t.Skipf("to run this test: TEST_TIER=%s go test -run '^%s$'", tier, t.Name())
	}
}
