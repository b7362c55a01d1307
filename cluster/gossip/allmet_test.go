package gossip_test

import (
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// AllMet has the members that died before the caller looked. After it, Updates sends the living members, and no older set.
func TestAllMet(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFleet(t)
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
			if got := a.AllMet(); len(got) != 2 || got[0].ID != "a" || got[1].ID != "b" {
				t.Errorf("AllMet = %v, want a and b", got)
			}
			if got := <-a.Updates(); len(got) != living {
				t.Errorf("the next set is %v, want %d members", got, living)
			}
		}
	})
}
