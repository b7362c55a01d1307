package e2e

import (
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
)

// Three real processes share one quota over HTTP and gRPC. It stays spent when its holder restarts.
func TestSmoke(t *testing.T) {
	dependOnSources(t)
	// By default, a holder that gets no CPU time for 50 ms causes degraded decisions.
	fleet := harness.Start(t, 3, harness.Options{Args: []string{"--peer-wait", "30s"}})
	check := harness.Check{Key: "user:42", Limit: "quota 4"}
	for i, c := range fleet.Clients() {
		if a := mustCheck(t, c, check); a.Allowed != (i < 4) {
			t.Errorf("request %d at %v: %+v, want only the first four allowed", i+1, c, a)
		}
	}
	fleet.Restart(fleet.Holder(check.Key, check.Limit), false)
	for _, c := range fleet.Clients() {
		if a := mustCheck(t, c, check); a.Allowed || a.Source == "degraded" {
			t.Errorf("after the restart, at %v: %+v, want the limit exceeded", c, a)
		}
	}
}

// dependOnSources lists the directories that the binary is built from. "go test" tracks what a test
// reads, and would otherwise keep a cached result after a change in cmd.
func dependOnSources(t *testing.T) {
	t.Helper()
	for _, dir := range []string{"../cmd", "../transport", "../internal", "../cluster", "../bucket", "../ring"} {
		if err := filepath.WalkDir(dir, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
			t.Fatal(err)
		}
	}
}
