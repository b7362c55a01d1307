package core

import (
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// If an unknown partition is lost again, its spend is known once both lost copies are back, and no sooner.
func TestSecondLossIsRecovered(t *testing.T) {
	l := newDiskLab(t, noBug)
	l.boot("f", "g", "h", "i")
	var lost [2][]ring.Member
	for i := range lost {
		l.spend(200, false)
		lost[i] = []ring.Member{l.holder().Self, l.holder().parts[0].heir.id}
		l.crash(lost[i]...)
	}
	l.spend(20, false)
	l.boot(lost[0]...)
	if _, isUnknown := l.holder().Store.Unknown(0); !isUnknown {
		t.Error("the spend is known, expected unknown")
	}
	l.boot(lost[1]...)
	l.expectKnown(420)
}

// A copy that is unknown itself makes up only for a loss in its era, and only together with the copy that it lacks.
func TestUnknownCopyAloneRecoversNothing(t *testing.T) {
	loss := func(era uint64) bucket.Loss { return bucket.Loss{Term: era << eraBits, Round: 5} }
	first := returnedCopy{whole: version{1 << eraBits, 5}}
	second := returnedCopy{version{2 << eraBits, 5}, true, loss(1)}
	for _, c := range []struct {
		returned []returnedCopy
		expected bool
	}{
		{[]returnedCopy{second, first}, true},
		{[]returnedCopy{second}, false},
		{[]returnedCopy{second, {whole: version{1 << eraBits, 4}}}, false},
		{[]returnedCopy{first, {whole: second.whole, isCold: true}}, false},
		{[]returnedCopy{first, {version{3 << eraBits, 5}, true, loss(1)}}, false},
	} {
		if isRecovered(c.returned, loss(2)) != c.expected {
			t.Errorf("%+v: recovered is %v, expected %v", c.returned, !c.expected, c.expected)
		}
	}
}
