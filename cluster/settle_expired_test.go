package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An expired reservation can be settled, once, after its key has moved or was loaded from the journal.
func TestLateSettlementSurvives(t *testing.T) {
	testtier.Slow(t)
	for name, event := range map[string]func(f *budgetCluster){
		"handoff":  func(f *budgetCluster) { f.Add("d"); f.Leave("b") },
		"failover": func(f *budgetCluster) { f.Kill("b") },
		"network partition": func(f *budgetCluster) {
			f.Cut("a")
			time.Sleep(15 * time.Second)
			f.Heal()
		},
		"full-cluster crash": func(f *budgetCluster) {
			f.kill("a", "b", "c")
			time.Sleep(9 * time.Minute)
			f.Add("a", "b", "c")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				for k := range budgetKeys {
					r := bucket.Request{
						Key: fmt.Sprint("team/", k), Limit: monthly(), Cost: 1000, ID: "open", Reserve: time.Second,
						Durability: bucket.Sync,
					}
					if d, err := f.Node("a").Check(t.Context(), r); err != nil || !d.Allowed {
						t.Fatalf("%+v, %v", d, err)
					}
				}
				time.Sleep(3 * time.Second)
				event(f)
				f.Settle()
				f.settleAll()
				clear(f.spent) // a retry costs nothing more
				f.settleAll()
				f.verify()
			})
		})
	}
}
