package core

import (
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// After two losses, spend is known only once both copies return.
func TestSecondLossIsRecovered(t *testing.T) {
	tc := newDiskCluster(t, noBug)
	tc.boot("f", "g", "h", "i")
	var lost [2][]ring.Member
	for i := range lost {
		tc.spend(200, false)
		lost[i] = []ring.Member{tc.holder().Self, tc.holder().parts[0].replication.heir.id}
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

// A copy with unknown spend covers only a loss in its era (range of terms), and only with the copy
// that it lacks.
func TestUnknownCopyAloneRecoversNothing(t *testing.T) {
	loss := func(era uint64) bucket.Loss { return bucket.Loss{Term: era << eraBits, Round: 5} }
	first := returnedCopy{full: version{1 << eraBits, 5}}
	second := returnedCopy{version{2 << eraBits, 5}, true, loss(1)}
	for _, c := range []struct {
		returned []returnedCopy
		expected bool
	}{
		{[]returnedCopy{second, first}, true},
		{[]returnedCopy{second}, false},
		{[]returnedCopy{second, {full: version{1 << eraBits, 4}}}, false},
		{[]returnedCopy{first, {full: second.full, isCold: true}}, false},
		{[]returnedCopy{first, {version{3 << eraBits, 5}, true, loss(1)}}, false},
	} {
		if isRecovered(c.returned, loss(2)) != c.expected {
			t.Errorf("%+v: recovered is %v, expected %v", c.returned, !c.expected, c.expected)
		}
	}
}
