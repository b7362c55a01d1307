package e2e

import (
	"fmt"
	"os"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// takeFromNewKeys takes one token from each of count keys, and stops at the first error.
func takeFromNewKeys(t *testing.T, n *harness.Node, limit string, count int) error {
	t.Helper()
	client, checks := n.GRPC(), make([]harness.Check, 16)
	for first := 0; first < count; first += len(checks) {
		for i := range checks {
			checks[i] = harness.Check{Key: fmt.Sprintf("%s %040d", limit[:1], first+i), Limit: limit, Durability: "async"}
		}
		if _, err := client.CheckAll(t.Context(), checks...); err != nil {
			return err
		}
	}
	return nil
}

func TestNewKeysStayWithinMemoryLimit(t *testing.T) {
	testtier.Long(t)
	const limit, binary = 60 << 20, 45 << 20 // the binary's pages do not count toward GOMEMLIMIT
	node := harness.Serve(t, "a", nil, []string{"GOMEMLIMIT=60MiB"}, "--shed-after", "0")
	node.WaitReady()
	if err := takeFromNewKeys(t, node, "1/h", 200_000); err != nil {
		t.Fatal(err)
	}
	s, err := node.Status(testContext(t))
	if err != nil || s.Evicted == 0 {
		t.Errorf("%d keys were evicted, error %v", s.Evicted, err)
	}
	if peak := peakMemory(t, node); peak > limit+binary && os.Getenv(harness.RaceEnv) == "" {
		t.Errorf("%d MiB of memory, want at most %d", peak>>20, (limit+binary)>>20)
	}
}

// A node that restarts with less memory has more quotas than it would accept. An explicit
// --max-keys would evict them, because they are async.
func TestMemoryLimitKeepsRestoredQuotas(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const quotas, limit = 64_000, "quota 1"
	fleet := harness.Start(t, 1, harness.Options{State: t.TempDir(), Args: []string{"--shed-after", "0"}})
	if err := takeFromNewKeys(t, fleet.Node("a"), limit, quotas); err != nil {
		t.Fatal(err)
	}
	fleet.SetEnv("GOMEMLIMIT=60MiB") // for 58,720 keys
	node := fleet.Restart(fleet.Node("a"), false)
	if _, err := node.HTTP().Check(testContext(t), harness.Check{Key: "new", Limit: limit, Durability: "async"}); err == nil {
		t.Error("a new quota was accepted")
	}
	if s, err := node.Status(testContext(t)); err != nil || s.Keys != quotas || s.QuotasDropped > 0 {
		t.Errorf("%d keys remain and %d were dropped, error %v; want all %d", s.Keys, s.QuotasDropped, err, quotas)
	}
}
