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
			"a holder is cut off while its next heir is paused, and an evacuated replica that has all confirmed spend is marked as lost",
			"for lost, although a complete copy", newSlowSim(1799602018, noBug, tables),
		},
		{
			"a leaver that stalled while most voters exited evacuates its complete copy, which is marked as lost",
			"for lost, although a complete copy", newSlowSim(1799605068, noBug, tables),
		},
	} {
		if err := known.sim.simulate(); err == nil || !strings.Contains(err.Error(), known.finding) {
			t.Errorf("%s: got %v, want the finding %q", known.cause, err, known.finding)
		}
	}
}
