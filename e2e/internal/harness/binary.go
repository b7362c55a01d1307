// Package harness runs clusters of real noria processes for tests, on Unix only. It builds the
// binary, starts nodes on free loopback ports, sends checks and injects process faults.
//
// This package is part of Noria's own test tooling.
//
// It waits for events, with timeouts that only a hang reaches, and signals only its own processes.
// These exit with the test, even after a panic, and on Linux with the test binary. A failed test's
// logs are in e2e/artifacts.
package harness

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// BinaryEnv names the variable with the path of the binary under test, such as a release. Main sets
// it by default.
const BinaryEnv = "E2E_NORIA"

// RaceEnv names a variable that, if not empty, enables the binary's race detector.
const RaceEnv = "E2E_RACE"

// Hang is the timeout of every wait. Even on a slow machine, only a hang reaches it.
const Hang = time.Minute

// Main builds the binary once, runs the tests of m with it, and returns the exit status. Call it in TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
func Main(m *testing.M) int {
	if os.Getenv(BinaryEnv) != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "noria-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary, err := build(dir)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if err := os.Setenv(BinaryEnv, binary); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Build returns the binary from Main or BinaryEnv, or else builds one for this test.
func Build(t testing.TB) string {
	t.Helper()
	if binary := os.Getenv(BinaryEnv); binary != "" {
		return binary
	}
	binary, err := build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

func build(dir string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "noria")
	race := fmt.Sprintf("-race=%t", os.Getenv(RaceEnv) != "")
	return binary, launch.Build(context.Background(), root, binary, "./cmd/noria", race, "-ldflags=-w") // DWARF slows the linker
}

// Root returns the nearest ancestor of the working directory with go.mod and cmd/noria.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for at := dir; ; at = filepath.Dir(at) {
		if _, err := os.Stat(filepath.Join(at, "cmd", "noria")); err == nil {
			if _, err := os.Stat(filepath.Join(at, "go.mod")); err == nil {
				return at, nil
			}
		}
		if at == filepath.Dir(at) {
			return "", fmt.Errorf("%s is not inside the repository: no go.mod with cmd/noria above it", dir)
		}
	}
}
