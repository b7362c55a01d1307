package heirs

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// drawStarted returns holders in the order of their starts, with random positions.
func drawStarted(t *rapid.T, least int) []Holder {
	all := rapid.Permutation(drawHolders(t, least)).Draw(t, "starts")
	var boot uint64
	for i := range all {
		boot += rapid.Uint64Range(1, 1<<50).Draw(t, "gap")
		all[i].Boot, all[i].Position = boot, rapid.Uint64().Draw(t, "position")
	}
	return all
}

// New processes do not hold both copies while older holders stay: in any wave of up to half of the
// holders, each has only older heirs, unless none of those is in another domain. That holds for a
// leaving one too.
func TestNewestWaveHasOlderHeirs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all := drawStarted(t, 2)
		half := len(all) - len(all)/2
		older := all[:rapid.IntRange(half, len(all)-1).Draw(t, "older")]
		isOneDomain := !slices.ContainsFunc(all, func(h Holder) bool { return !sharesDomain(h, all[0]) })
		for i, self := range all[len(older):] {
			isEligible := func(h Holder) bool { return isOneDomain || !sharesDomain(h, self) }
			onRing := all
			if rapid.Bool().Draw(t, "leaves") {
				onRing = slices.Delete(slices.Clone(all), len(older)+i, len(older)+i+1)
			}
			got := Of(self, onRing)
			if len(got) == 0 || slices.ContainsFunc(got, func(h Holder) bool {
				return !isEligible(h) || slices.ContainsFunc(older, isEligible) && !slices.Contains(older, h)
			}) {
				t.Fatalf("%v has the heirs %v, and %d holders are older than its wave", self, got, len(older))
			}
		}
	})
}

// Start times cost no holder memory, unless a domain has more than half of them.
func TestStartTimesKeepReplicasEven(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, isHeir := drawStarted(t, smallCluster+1), map[Holder]bool{}
		for _, h := range all {
			if others := slices.DeleteFunc(slices.Clone(all), func(o Holder) bool { return sharesDomain(h, o) }); 2*len(others) < len(all) {
				t.Skip("one domain has most holders")
			}
			isHeir[Of(h, all)[0]] = true
		}
		if len(isHeir) < len(all) {
			t.Fatalf("only %d of %d holders keep replicas", len(isHeir), len(all))
		}
	})
}

// Three holders keep both of their heirs, which lets a failover fetch nothing.
func TestThreeHoldersBackUpEachOther(t *testing.T) {
	all := holdersIn("...")
	for i := range all {
		all[i].Boot = uint64(i)
	}
	for _, h := range all {
		if got := Of(h, all); len(got) != 2 {
			t.Errorf("%v has the heirs %v, want both others", h, got)
		}
	}
}

// In a rollout, each successor and the holder that it backs up send a full replica. Start times add
// about one more, whatever the cluster's size.
func TestRolloutChangesFewHeirs(t *testing.T) {
	const rollouts, most = 20, 3.5
	random := rand.New(rand.NewPCG(1, 2))
	for _, count := range []int{4, 7, 14} {
		all, boot, sent := holdersIn(strings.Repeat(".", count)), uint64(0), 0
		for i := range all {
			all[i].Position = random.Uint64()
		}
		for range rollouts {
			for wave := range slices.Chunk(random.Perm(count), (count+3)/4) {
				before := slices.Clone(all)
				for _, i := range wave {
					boot++
					all[i].Boot = boot
				}
				for i, h := range all {
					if h != before[i] || Of(h, all)[0] != Of(h, before)[0] {
						sent++
					}
				}
			}
		}
		if mean := float64(sent) / float64(rollouts*count); mean > most {
			t.Errorf("%d holders send %.2f full replicas each, want at most %v", count, mean, most)
		}
	}
}
