package core

import "testing"

// A later sequence number proves that one full replica includes another only if both began alike. Otherwise either
// member may be a new heir, which gets changes before its full replica and lacks those that the other acknowledged.
func TestReplicaWithGapSupersedesNothing(t *testing.T) {
	const term, announced = 5, 100
	for name, c := range map[string]struct {
		otherFullSeq uint64
		want         bool
	}{
		"the same full replica":   {200, true},
		"an earlier full replica": {150, false},
		"a later full replica":    {250, false},
		"an outdated one":         {announced - 1, true},
	} {
		q := &partition{floor: versionFloor{announced: version{term, announced}}}
		q.claim.origin.add(q, replica{last: version{term, 301}, fullSeq: 200}, true)
		if got := q.claim.origin.supersedes(q, replica{last: version{term, 300}, fullSeq: c.otherFullSeq}); got != c.want {
			t.Errorf("%s: superseded is %v, want %v", name, got, c.want)
		}
	}
}
