package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// manyRuns returns member incarnations with pod-length names.
func manyRuns(count int) (incarnations []Incarnation) {
	for i := range count {
		incarnations = append(incarnations, Incarnation{ID: ring.Member(fmt.Sprintf("checkout-7d9f8c6b5d-%05d", i)), Boot: 1})
	}
	return incarnations
}

func TestManyExitsKeepHeartbeatsSmall(t *testing.T) {
	testtier.Long(t)
	tc := newTestCluster(t, "a", "b", "c", "d", "e", "A")
	for i, r := range manyRuns(3*quorum.MaxMissing + 100) {
		tc.now += bucket.Instant(time.Microsecond)
		for _, c := range tc.cores {
			if i%100 == 0 {
				c.roster.MarkMissing(tc.now, []quorum.Incarnation{quorum.Incarnation(r)}, true) // a holder
			}
			c.MarkExited(tc.now, r)
		}
	}
	delete(tc.cores, "d")
	delete(tc.cores, "e")
	tc.setMembers("a", "b", "c", "A")
	tc.cores["a"].MarkExited(tc.now, Incarnation{ID: "d", Boot: 1})
	if !tc.cores["A"].ForgetMember(tc.now, "e") {
		t.Error("ForgetMember = false, want true")
	}
	tc.settle()
	tc.maxBytes = 0
	tc.advance(time.Second)
	for id, c := range tc.cores {
		if err := c.checkBounds(); err != nil || c.Size() != 3 || c.Counted() != 4 {
			t.Errorf("%s counts %d and %d, want 3 holders and 4 nodes; %v", id, c.Size(), c.Counted(), err)
		}
	}
	if tc.maxBytes > 600 {
		t.Errorf("a message of an idle cluster has %d bytes", tc.maxBytes)
	}
}

func TestExitsPropagateFromOneNode(t *testing.T) {
	testtier.Slow(t)
	for _, witness := range []ring.Member{"a", "A"} {
		tc := newTestCluster(t, "a", "b", "A", "B")
		incarnations := manyRuns(1000)
		for _, c := range tc.cores {
			c.roster.MarkMissing(tc.now, convertIncarnations[quorum.Incarnation](incarnations[:100]), true)
			c.roster.MarkMissing(tc.now, convertIncarnations[quorum.Incarnation](incarnations[100:]), false)
		}
		for _, r := range incarnations {
			tc.cores[witness].MarkExited(tc.now, r)
		}
		tc.advance(8 * time.Second)
		for id, c := range tc.cores {
			if absent := c.Absent(tc.now); len(absent) > 0 {
				t.Errorf("%s knew of the exits, and %s still misses %d members", witness, id, len(absent))
			}
		}
	}
}

// b and c may have admitted others before they exited. Only the gateway could know.
func TestUnseenExitsOfMostVotersNeedGatewaysReport(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "G")
	a := tc.cores["a"]
	tc.drop = func(from, to ring.Member, _ *Message) bool { return from == "a" || to == "a" }
	tc.advance(3 * time.Second)
	delete(tc.cores, "b")
	delete(tc.cores, "c")
	tc.setMembers("a", "G")
	a.MarkExited(tc.now, Incarnation{ID: "b", Boot: 1})
	a.MarkExited(tc.now, Incarnation{ID: "c", Boot: 1})
	if tc.advance(3 * time.Second); a.IsDeciding(tc.now) {
		t.Error("a decides before the gateway has reported")
	}
	tc.drop = nil
	if tc.advance(1500 * time.Millisecond); !a.IsDeciding(tc.now) {
		t.Error("a does not decide after the gateway's report")
	}
}
