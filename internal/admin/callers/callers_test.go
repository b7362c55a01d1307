package callers_test

import (
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// The ledger is the replicated store of overrides and API keys.

// Until overrides and keys have synced, empty results would be misleading.
func TestNotReadyWithoutLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		rules, err := admit.New(admit.Config{}.At(n))
		if err != nil {
			t.Fatal(err)
		}
		s, err := callers.New(callers.Config{Node: n, Rules: rules})
		if err != nil {
			t.Fatal(err)
		}
		n.Ledger().SetLoading(true)
		errorOf := func(_ any, err error) error { return err }
		for name, err := range map[string]error{
			"Overrides": errorOf(s.Overrides(callers.Filter{})),
			"History":   errorOf(s.History(callers.Filter{})),
			"Keys":      errorOf(s.Keys(callers.KeyFilter{})),
			"Overview":  errorOf(s.Overview(t.Context())),
			"Usage":     errorOf(s.Usage(t.Context(), callers.UsageQuery{Name: "ann"})),
			"OwnUsage":  errorOf(s.OwnUsage(t.Context(), &policy.Caller{ID: "ann"}, netip.Addr{})),
			"Change":    errorOf(s.Change(t.Context(), "eve", callers.Change{})),
		} {
			if !errors.Is(err, cluster.ErrNotReady) {
				t.Errorf("%s: %v, want ErrNotReady", name, err)
			}
		}
	})
}
