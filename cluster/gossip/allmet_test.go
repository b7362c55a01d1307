package gossip_test

import (
	"testing"
	"testing/synctest"
	"time"
)

// AllMembers lists the members that a node has seen, and Updates delivers the sets of live ones.

// AllMembers includes dead members, and replaces any stale set in Updates.
func TestAllMet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a, b := f.startUnread("a"), f.start("b", "")
		time.Sleep(time.Second) // the set with only a waits in Updates
		if _, err := a.Join(t.Context(), []string{b.Addr()}); err != nil {
			t.Fatal(err)
		}
		for _, living := range []int{2, 2, 1} {
			if living == 1 {
				f.net.Kill(b.host)
				time.Sleep(time.Minute)
			}
			if got := a.AllMembers(); len(got) != 2 || got[0].ID != "a" || got[1].ID != "b" {
				t.Errorf("AllMet = %v, want a and b", got)
			}
			if got := <-a.Updates(); len(got) != living {
				t.Errorf("the next set is %v, want %d members", got, living)
			}
		}
	})
}
