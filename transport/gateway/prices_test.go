package gateway_test

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

func TestBatchCostsThePricesOfItsTier(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBudgeted(t, "m: {input: 2, output: 4, service_tiers: {batch: {input: 1, output: 2}}}", "100")
		b.send("POST /v1/batches", `{"input_file_id":"foreign"}`, `{"id":"batch1","status":"validating"}`)
		b.send("GET /v1/batches/batch1", "", `{"id":"batch1","status":"completed","usage":`+used(1000, 50)+`}`)
		b.wantDollars("the batch", "0.0011")
	})
}

func TestIncompletePricesAreLoggedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBudgeted(t, testPrices, "100")
		for range 2 * len(b.rigs) { // the gateways take turns
			b.send(postChat, chatWith("small", ""), `{"service_tier":"scale",`+chatUsage(1, 1)[1:])
		}
		b.wantDollars("six calls in a tier without prices", "0.000018")
		if log := b.rigs[0].log.String(); strings.Count(log, `"prices are incomplete" model=small service_tier=scale`) != 1 {
			t.Errorf("the log is %q, want one warning", log)
		}
	})
}
