// Package harness runs fleets of real noria processes for tests. It builds the binary, starts nodes on free loopback
// ports, waits until they agree, sends checks to them, and kills, freezes, stops and restarts them.
//
// This package is part of Noria's own test tooling.
//
// It waits for events: log lines, the end of a process, or a status. Every wait has a limit that is reached only if
// something hangs. Processes end with the test, even if it fails or panics, and on Linux also with the test's process.
// The harness sends signals only to processes that it has started. If a test fails, the logs of its nodes are in
// e2e/artifacts.
//
// It works on Unix systems only.
package harness

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/launch"
)

// BinaryEnv names the environment variable with the path of the noria binary to test. Main sets it unless it is set
// already, so that a released binary can be tested.
const BinaryEnv = "E2E_NORIA"

// RaceEnv names an environment variable. If it is not empty, the binary is built with the race detector.
const RaceEnv = "E2E_RACE"

// Hang is the limit of every wait. After this time the harness assumes a hang and fails the test. It is far longer than
// anything takes, even on a slow machine.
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

// Build returns the path of the noria binary. This is the one that Main built or BinaryEnv names, or otherwise one that
// is built for this test only.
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

// build builds the binary in dir and returns its path.
func build(dir string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "noria")
	race := fmt.Sprintf("-race=%t", os.Getenv(RaceEnv) != "")
	return binary, launch.Build(context.Background(), root, binary, "./cmd/noria", race)
}

// Root returns the root folder of the repository: the nearest folder above the working directory that has a go.mod and
// a folder cmd/noria.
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
