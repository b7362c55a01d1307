package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A holder with a bad disk or link steps down by giving up its partitions. bucket.Empty rejects
// keys whose buckets were lost, so a loss cannot pass unnoticed.

// A holder that has stepped down still votes. If it makes the quorum, it keeps the replicas again.
// Otherwise spend would have one copy, and the other two nodes could go on without it.
func TestStepDownLeavesTwoCopies(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for name, c := range map[string]struct {
		fault   func(f *budgetCluster) (repair func())
		rejects bool
	}{
		"full disk":   {func(f *budgetCluster) func() { return f.breakDisk("b", fullDisk) }, true},
		"broken link": {func(f *budgetCluster) func() { f.BreakLink("a", "b", clustertest.Drop); return f.Heal }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				f.spendAll("c")
				repair := c.fault(f)
				time.Sleep(15 * time.Second)
				down, other := string(f.Node("c").Status().SteppedDown), "a"
				if down == "a" {
					other = "b"
				} else if down != "b" {
					t.Fatalf("%q has stepped down, expected a or b", down)
				}
				if s := f.Node(down).Status(); s.Impaired == "" || s.Trouble() != "" {
					t.Errorf("%s reports %q and %q, expected a step-down and no outage", down, s.Impaired, s.Trouble())
				}
				f.spendAll("c")
				f.kill(other)
				time.Sleep(3 * time.Second)
				if rejected := f.spend("c", bucket.Empty); rejected > 0 != c.rejects {
					t.Errorf("%d keys are rejected", rejected)
				}
				time.Sleep(time.Second)
				f.kill("c")
				repair()
				f.Launch(other)
				time.Sleep(15 * time.Second)
				f.Add("c")
				f.verify()
			})
		})
	}
}

// The files of nodes that left earlier lack the last node's spend, and never pass for complete.
func TestLeaversCopiesAreOutdated(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		for _, name := range f.Names() {
			f.spendAll("c")
			f.Leave(name)
		}
		f.Launch("a")
		f.Launch("b")
		time.Sleep(5 * time.Second)
		forgetMissing(t, f.Node("a"))
		time.Sleep(5 * time.Second)
		if rejected := f.spend("a", bucket.Empty); rejected != budgetKeys {
			t.Errorf("without c, %d keys are admitted by old copies", budgetKeys-rejected)
		}
		f.Add("c")
		f.verify()
	})
}
