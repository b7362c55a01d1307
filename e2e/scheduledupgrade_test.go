package e2e

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Gateways are upgraded one by one while streams wait. No limit or budget is exceeded, and no waiting request fails.
func TestUpgradeWhileWaiting(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct {
		before, after string
		routes        []string
	}{
		"unchanged queue": {"queue", "queue", []string{"calls"}},
		"new scheduler":   {"", "scheduler", []string{"calls", "tokens", "slots"}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newScarceLoad(t, "127.0.0.1", c.routes...)
			fleet := harness.Start(t, 3, harness.Options{Binary: binaryOf(t, lastRelease), Env: []string{l.policy(c.before, "")}})
			old := fleet.Alive()
			l.rejects = func(n *harness.Node) bool { return c.before == "" && slices.Contains(old, n) }
			l.start(fleet)
			fleet.SetEnv(l.policy(c.after, ""))
			for _, n := range old {
				l.capped.Add(1)
				l.nodes.Delete(n.Name)
				time.Sleep(scarceTransit) // requests in transit arrive, and still wait when the node drains
				fleet.Use(n.Name, harness.Build(t))
				l.nodes.Store(n.Name, fleet.Restart(n, false))
				l.bypassed = slices.ContainsFunc(fleet.Alive(), l.rejects)
				l.expectService("upgraded "+n.Name, 0.05, slices.DeleteFunc(fleet.Alive(), l.rejects)...)
			}
			l.expectService("after the upgrade", 0.2, fleet.Alive()...)
			l.finish(fleet.Node("a"))
			l.expectRate(l.upstream.callsOf("calls"), 1, scarceBurst)
			l.expectRate(l.upstream.callsOf("tokens"), 1, scarceBurst)
		})
	}
}
