package core

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

// These seeds show open bugs in how copies are compared and merged. Each must keep failing for its
// cause, so that a fix, or a change of the simulator, updates this list.
func TestSimKnownFailures(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	for _, known := range []struct {
		cause, finding string
		sim            *sim
	}{
		{
			"holder and heir crash, and the next heir's replica counts as complete although it lacks their last sync change",
			"spend is forgotten", newPairSim(53, noBug, tables),
		},
		{
			"holder and heir miss their drain deadlines, and a paused former heir's old replica counts as complete",
			"spend is forgotten", newSlowSim(1798950536, noBug, tables),
		},
		{
			"two sides of a split brain start cold, and their merge sums the spend that cold_start empty assumed, so a quota stays exhausted",
			"wrong refusal", newSim(1798951653, noBug, tables),
		},
		{
			"a network partition hides a handoff's acknowledgment, and the sender's copy later undoes the new holder's refunds",
			"tokens are left", newLeaveSim(1798960206, noBug, tables),
		},
		{
			"a paused holder returns just after its failover, and its copy undoes a reset that the successor has confirmed",
			"spend is doubled", newOverlapSim(1798970643, noBug, tables),
		},
	} {
		if err := known.sim.simulate(); err == nil || !strings.Contains(err.Error(), known.finding) {
			t.Errorf("%s: got %v, want the finding %q", known.cause, err, known.finding)
		}
	}
}
