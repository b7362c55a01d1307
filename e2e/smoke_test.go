package e2e

import (
	"testing"

	"github.com/noriahq/noria/e2e/harness"
)

// Three real processes with default settings share one quota over HTTP and gRPC. It stays spent when its holder restarts.
func TestSmoke(t *testing.T) {
	fleet := harness.Start(t, 3, harness.Options{})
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
