package core

import (
	"testing"

	"github.com/noriahq/noria/ring"
)

// Forgetting two dead nodes of three restores the quorum, and marks their buckets lost.
func TestForgetMember(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	founded := tc.cores["a"].stats.counts.Moved[Founded]
	delete(tc.cores, "b")
	delete(tc.cores, "c")
	tc.setMembers("a")
	tc.settle()
	tc.start("d", false)
	tc.setMembers("a", "d")
	tc.settle()
	if got := tc.countHeld(); got != "a:0 d:0" {
		t.Fatalf("two of four hold %s, want nothing", got)
	}
	d := tc.cores["d"]
	if got := d.Absent(tc.now); len(got) != 2 || got[0].ID != "b" || got[1].ID != "c" {
		t.Errorf("Absent = %v, want b and c", got)
	}
	for _, id := range []ring.Member{"a", "d", "nobody"} {
		if d.ForgetMember(tc.now, id) {
			t.Errorf("ForgetMember(%s) = true, want false: it is not absent", id)
		}
	}
	if !d.ForgetMember(tc.now, "b") || !d.ForgetMember(tc.now, "c") {
		t.Error("ForgetMember of an absent member = false, want true")
	}
	tc.settle()
	for id, c := range tc.cores {
		if got := c.Size(); got != 2 || len(c.Absent(tc.now)) != 0 {
			t.Errorf("%s counts %d members, absent %v, want 2 and none", id, got, c.Absent(tc.now))
		}
	}
	if got := tc.cores["a"].Held() + d.Held(); got != simPartitions {
		t.Errorf("a and d hold %s, want all", tc.countHeld())
	}
	moved := func(h MoveCause) uint64 { return tc.cores["a"].stats.counts.Moved[h] + d.stats.counts.Moved[h] }
	if moved(Cold) == 0 || moved(Founded) != founded {
		t.Errorf("%d partitions started cold, %d were bootstrapped after %d at the start; want some, and no more",
			moved(Cold), moved(Founded), founded)
	}

	tc.start("b", false)
	tc.setMembers("a", "b", "d")
	tc.settle()
	if got := tc.cores["b"].Held(); got == 0 {
		t.Errorf("a forgotten member that is back holds nothing: %s", tc.countHeld())
	}
}
