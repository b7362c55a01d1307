// Package e2e tests fleets of real processes over real sockets, with real clients.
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

	"github.com/noriahq/noria/e2e/harness"
)

// steadyFor is the duration of TestSteady.
var steadyFor = flag.Duration("steady", 10*time.Second, "how long steady limits are watched")

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// raceOptions returns default settings, except for a binary with the race detector. That one is about ten times as slow, and
// misses the default peer wait. `make e2e-race` uses such a binary.
func raceOptions() harness.Options {
	if os.Getenv(harness.RaceEnv) == "" {
		return harness.Options{}
	}
	return harness.Options{Args: []string{"--peer-wait", "30s"}}
}

// bounded returns the test's context with a deadline that only a hang reaches.
func bounded(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Hang)
	t.Cleanup(cancel)
	return ctx
}

// cost returns a cost for a Check.
func cost(n int64) *int64 { return &n }

// atOnce calls f(0) to f(n-1) in parallel, and waits for all calls.
func atOnce(n int, f func(i int)) {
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

// complaints are the errors of one run of a test. They are safe for concurrent use.
type complaints struct {
	mu    sync.Mutex
	texts []string // guarded by mu
}

// Errorf adds a complaint.
func (c *complaints) Errorf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.texts = append(c.texts, fmt.Sprintf(format, args...))
}

// whileAgreed runs a test during which no node has a fault. Its first complaints fail the test.
func whileAgreed(t *testing.T, fleet *harness.Fleet, run func(wrong *complaints)) {
	t.Helper()
	var wrong complaints
	before := fleet.Changes()
	run(&wrong)
	if len(wrong.texts) > 0 {
		t.Errorf("with %d membership changes:\n%s", fleet.Changes()-before, strings.Join(wrong.texts[:min(10, len(wrong.texts))], "\n"))
	}
}

// level returns the remaining tokens of key according to its holder. If another node answers, it adds a complaint and
// returns -1.
func level(t testing.TB, wrong *complaints, c harness.Client, key, limit string) int64 {
	t.Helper()
	a := mustCheck(t, c, harness.Check{Key: key, Limit: limit, Cost: cost(0)})
	if a.Source != "holder" {
		wrong.Errorf("%v: level of %q comes from %s: %+v", c, key, a.Source, a)
		return -1
	}
	return a.Remaining
}

// mustCheck sends a check to c, and ends the test if there is no decision.
func mustCheck(t testing.TB, c harness.Client, check harness.Check) harness.Answer {
	t.Helper()
	a, err := c.Check(bounded(t), check)
	if err != nil {
		t.Fatalf("check %+v: %v", check, err)
	}
	return a
}

// each runs test as a subtest for each client, named after it.
func each(t *testing.T, clients []harness.Client, test func(t *testing.T, c harness.Client)) {
	t.Helper()
	for _, c := range clients {
		t.Run(fmt.Sprint(c), func(t *testing.T) { test(t, c) })
	}
}
