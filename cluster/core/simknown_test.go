package core

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

// These seeds show open bugs. Each must keep failing for its cause, so that a fix, or a change of the
// simulator, updates this list.
func TestSimKnownFailures(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	for _, known := range []struct {
		cause, finding string
		sim            *sim
	}{
		{
			"an heir that is ahead of its crashed holder's disk replaces that copy, although it missed an async change that the disk has",
			"tokens too many", newOverlapSim(1799000129, noBug, tables),
		},
		{
			"all nodes that knew of a newer replica exit without handing off, and a paused survivor's copy counts as complete",
			"spend is forgotten", newSlowSim(1799000426, noBug, tables),
		},
		{
			"a holder resumes at the next term after a rejected handoff and crashes, and its heir's full replica counts as partial",
			"for lost, although a complete copy", newPairSim(1799000257, noBug, tables),
		},
		{
			"a gateway on the side with the quorum still forwards to a holder that was cut off 3 s earlier",
			"has no answer", newPromotionSim(1799000132, noBug, tables),
		},
	} {
		if err := known.sim.simulate(); err == nil || !strings.Contains(err.Error(), known.finding) {
			t.Errorf("%s: got %v, want the finding %q", known.cause, err, known.finding)
		}
	}
}
