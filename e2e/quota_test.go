package e2e

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestQuotaIsExact(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	fleet := harness.Start(t, 3, harness.Options{})
	clients := fleet.Clients()
	for round := range 20 {
		collectErrors(t, fleet, func(errs *errorList) {
			spendQuota(t, errs, clients, fmt.Sprintf("quota/%d", round), "")
		})
	}
}

func spendQuota(t *testing.T, errs *errorList, clients []harness.Client, key, durability string) {
	t.Helper()
	const requests, quota = 1000, 100
	ctx := testContext(t)
	var admitted, degraded atomic.Int64
	concurrently(requests, func(i int) {
		a, err := clients[i%len(clients)].Check(ctx, harness.Check{Key: key, Limit: fmt.Sprintf("quota %d", quota), Durability: durability})
		switch {
		case err != nil:
			errs.Errorf("%s: %v", key, err)
		case a.Source == "degraded":
			degraded.Add(1)
		case a.Allowed:
			admitted.Add(1)
		}
	})
	if admitted.Load() != quota || degraded.Load() != 0 {
		errs.Errorf("%s: %d of %d admitted, %d responses degraded; want exactly %d admitted, none degraded",
			key, admitted.Load(), requests, degraded.Load(), quota)
	}
}

func TestRetryIsChargedOnce(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	fleet := harness.Start(t, 3, harness.Options{})
	clients := fleet.Clients()
	for _, owner := range fleet.Alive() {
		collectErrors(t, fleet, func(errs *errorList) {
			retryChecks(t, errs, clients, fleet.KeyOf(owner, "retry", "quota 10"))
		})
	}
}

// retryChecks repeats one check ID sequentially and another concurrently.
func retryChecks(t *testing.T, errs *errorList, clients []harness.Client, key string) {
	t.Helper()
	const limit = "quota 10"
	ctx := testContext(t)
	check := harness.Check{Key: key, Limit: limit, ID: "payment-1", Cost: new(int64(3))}
	for _, c := range clients {
		if a := mustCheck(t, c, check); !a.Allowed || a.Remaining != 7 {
			errs.Errorf("%v: check of %q with an id = %+v, want allowed with 7 remaining", c, key, a)
		}
	}
	check.ID = "payment-2"
	concurrently(60, func(i int) {
		if a, err := clients[i%len(clients)].Check(ctx, check); err != nil || !a.Allowed || a.Remaining != 4 {
			errs.Errorf("check %d of %q with an id = %+v, %v; want allowed with 4 remaining", i, key, a, err)
		}
	})
	if got := remainingTokens(t, errs, clients[0], key, limit); got != 4 {
		errs.Errorf("%d tokens of 10 left after two charges of 3, each sent many times; want 4", got)
	}
}
