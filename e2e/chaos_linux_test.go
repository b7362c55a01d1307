package e2e

import (
	"os"
	"os/exec"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Real nodes keep every guarantee through the built-in plans with partial failures.
func TestChaosPartialFailures(t *testing.T) {
	testtier.Long(t)
	if _, err := exec.LookPath("nft"); err != nil || os.Geteuid() != 0 {
		testtier.Missing(t, "firewalls need root and the nft command")
	}
	for _, name := range []string{"firewall", "firewall-stateless", "firewall-peer", "broken-link", "full-disk", "proxy", "quorum-loss"} {
		t.Run(name, func(t *testing.T) {
			harness.AvoidMidnight()
			text, err := chaos.BuiltIn(name)
			if err != nil {
				t.Fatal(err)
			}
			plan, err := chaos.Parse(text, true)
			if err != nil {
				t.Fatal(err)
			}
			config := chaos.ServeConfig{Binary: harness.Build(t), PeerWait: plan.PeerWait, Proxy: plan.Proxy}
			if plan.State {
				config.State = t.TempDir()
			}
			if config.Networks, err = chaos.NewNetworks(t.Context(), 0, 0); err != nil {
				testtier.Missing(t, "this machine has no network namespaces: %v", err)
			}
			h, v := runPlan(t, plan, chaos.Serve(config))
			for _, p := range v.Promises {
				if !p.Kept {
					t.Errorf("broken: %+v", p)
				}
			}
			if len(h.Undone) > 0 || v.Requests.Denied == 0 {
				t.Errorf("%+v did not happen, and requests are %+v; expected all steps, and exhausted quotas", h.Undone, v.Requests)
			}
		})
	}
}
