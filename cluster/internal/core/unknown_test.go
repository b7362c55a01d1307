package core

import (
	"testing"

	"github.com/noriahq/noria/ring"
)

// After two losses, spend is known only once both copies return.
func TestSecondLossIsRecovered(t *testing.T) {
	tc := newDiskCluster(t, noBug)
	tc.boot("f", "g", "h", "i")
	var lost [2][]ring.Member
	for i := range lost {
		tc.spend(200, false)
		lost[i] = []ring.Member{tc.holder().Self, tc.holder().parts[0].replication.get().heir.id}
		tc.crash(lost[i]...)
	}
	tc.spend(20, false)
	tc.boot(lost[0]...)
	if _, isUnknown := tc.holder().Store.Unknown(0); !isUnknown {
		t.Error("the spend is known, expected unknown")
	}
	tc.boot(lost[1]...)
	tc.expectKnown(420)
}
