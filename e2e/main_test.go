// Package e2e tests clusters of real processes over real sockets, with real clients.
package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
)

var steadyFor = flag.Duration("steady", 10*time.Second, "how long steady limits are watched")

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// raceOptions raises the peer timeout for `make e2e-race`, whose binary is about ten times slower.
func raceOptions() harness.Options {
	if os.Getenv(harness.RaceEnv) == "" {
		return harness.Options{}
	}
	return harness.Options{Args: []string{"--peer-wait", "30s"}}
}

// testContext returns a context whose deadline only a hang reaches.
func testContext(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Hang)
	t.Cleanup(cancel)
	return ctx
}

func concurrently(n int, f func(i int)) {
	var calls sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		calls.Go(func() {
			<-start
			f(i)
		})
	}
	close(start)
	calls.Wait()
}

// An errorList is safe for concurrent use.
type errorList struct {
	mu    sync.Mutex
	texts []string // guarded by mu
}

func (c *errorList) Errorf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.texts = append(c.texts, fmt.Sprintf(format, args...))
}

// collectErrors runs a fault-free test, and reports its first errors along with any membership changes.
func collectErrors(t *testing.T, fleet *harness.Fleet, run func(errs *errorList)) {
	t.Helper()
	var errs errorList
	before := fleet.Changes()
	run(&errs)
	if len(errs.texts) > 0 {
		t.Errorf("with %d membership changes:\n%s", fleet.Changes()-before, strings.Join(errs.texts[:min(10, len(errs.texts))], "\n"))
	}
}

// remainingTokens returns the holder's count for key, or records an error and returns -1.
func remainingTokens(t testing.TB, errs *errorList, c harness.Client, key, limit string) int64 {
	t.Helper()
	a := mustCheck(t, c, harness.Check{Key: key, Limit: limit, Cost: new(int64(0))})
	if a.Source != "holder" {
		errs.Errorf("%v: level of %q comes from %s: %+v", c, key, a.Source, a)
		return -1
	}
	return a.Remaining
}

func mustCheck(t testing.TB, c harness.Client, check harness.Check) harness.Answer {
	t.Helper()
	a, err := c.Check(testContext(t), check)
	if err != nil {
		t.Fatalf("check %+v: %v", check, err)
	}
	return a
}

func forEachClient(t *testing.T, clients []harness.Client, test func(t *testing.T, c harness.Client)) {
	t.Helper()
	for _, c := range clients {
		t.Run(fmt.Sprint(c), func(t *testing.T) { test(t, c) })
	}
}
