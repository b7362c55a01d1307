package heirs

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Of chooses the nodes that keep a holder's replicas. A Domain is a failure domain, such as a host.
// A Seat is a ring position, which a leaving holder passes to its successor.

// holdersIn returns one holder per domain letter; a dot means none.
func holdersIn(domains string) (all []Holder) {
	for i, d := range domains {
		id := ring.Member(fmt.Sprintf("n%02d", i))
		all = append(all, Holder{ID: id, Seat: id})
		if d != '.' {
			all[i].Domain = string(d)
		}
	}
	return all
}

func drawHolders(t *rapid.T, least int) []Holder {
	return holdersIn(rapid.StringOfN(rapid.RuneFrom([]rune(".abcd")), least, 24, -1).Draw(t, "domains"))
}

func TestOf(t *testing.T) {
	for domains, want := range map[string]string{
		".":       "[[]]",
		"aa":      "[[n01] [n00]]",
		"...":     "[[n01 n02] [n00 n02] [n00 n01]]",
		"aaa":     "[[n01 n02] [n00 n02] [n00 n01]]",
		"aab":     "[[n02] [n02] [n00 n01]]",
		"....":    "[[n01] [n02] [n03] [n00]]",
		"aaaa":    "[[n01] [n02] [n03] [n00]]",
		"aabb":    "[[n03] [n02] [n01] [n00]]",
		"aaaabb":  "[[n04] [n05] [n05] [n04] [n01] [n00]]",
		"abcabca": "[[n01] [n00] [n03] [n04] [n05] [n06] [n02]]",
	} {
		all := holdersIn(domains)
		got := make([][]ring.Member, len(all))
		for i, h := range all {
			for _, heir := range Of(h, all) {
				got[i] = append(got[i], heir.ID)
			}
		}
		if fmt.Sprint(got) != want {
			t.Errorf("domains %s: heirs %v, want %s", domains, got, want)
		}
	}
}

// Even a leaving holder has an heir, in another domain if possible.
func TestHeirsAreApart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all := drawHolders(t, 2)
		self := rapid.SampledFrom(all).Draw(t, "self")
		if rapid.Bool().Draw(t, "leaves") {
			self.ID, self.Seat = "leaver", rapid.SampledFrom([]ring.Member{"n00", "n01x"}).Draw(t, "seat")
		}
		hasApart := slices.ContainsFunc(all, func(h Holder) bool { return h.ID != self.ID && !sharesDomain(h, self) })
		got := Of(self, all)
		if len(got) < 1 || len(got) > 2 {
			t.Fatalf("heirs %v, want one or two", got)
		}
		for _, h := range got {
			if h.ID == self.ID || !slices.Contains(all, h) || hasApart && sharesDomain(h, self) {
				t.Fatalf("%v has the heir %v", self, h)
			}
		}
		if again := Of(self, rapid.Permutation(all).Draw(t, "order")); !slices.Equal(again, got) {
			t.Fatalf("heirs %v, and %v in another order", got, again)
		}
	})
}

func TestReplicasAreSpreadEvenly(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all := drawHolders(t, smallCluster+1)
		load, sizes, largest := map[Holder]int{}, map[string]int{}, 1
		for _, h := range all {
			load[Of(h, all)[0]]++
			sizes[h.Domain]++
			if h.Domain != "" {
				largest = max(largest, sizes[h.Domain])
			}
		}
		most := 1
		if rest := len(all) - largest; rest > 0 {
			most = (largest + rest - 1) / rest
		}
		for h, n := range load {
			if n > most {
				t.Fatalf("%v is the heir of %d holders, want at most %d", h, n, most)
			}
		}
	})
}

// A successor in the same domain changes nobody's heirs.
func TestSuccessionKeepsHeirs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		before := drawHolders(t, 2)
		i := rapid.IntRange(0, len(before)-1).Draw(t, "leaver")
		after := slices.Clone(before)
		after[i].ID = "a successor"
		for _, onRing := range [][]Holder{after, slices.Delete(slices.Clone(before), i, i+1)} {
			if got, want := Of(before[i], onRing), Of(before[i], before); !slices.Equal(got, want) {
				t.Fatalf("the leaver has the heirs %v, want %v", got, want)
			}
		}
		for k := range after {
			if !slices.EqualFunc(Of(after[k], after), Of(before[k], before), func(a, b Holder) bool { return a.Seat == b.Seat }) {
				t.Fatalf("%v has the heirs %v, and had %v", after[k], Of(after[k], after), Of(before[k], before))
			}
		}
	})
}

// A join or a leave gives one other holder a new heir if there are no domains, and few others if there are.
func TestFewHeirsChange(t *testing.T) {
	testtier.Slow(t)
	const rounds = 200
	random := rand.New(rand.NewPCG(1, 2))
	for _, tt := range []struct {
		holders int
		domains string
		mean    float64
	}{{8, ".", 1}, {32, ".", 1}, {8, "abc", 3}, {32, "abc", 4}, {32, "abcdefghijklmnop", 2}} {
		changed := 0
		for range rounds {
			domains := make([]byte, tt.holders)
			for i, k := range random.Perm(tt.holders) {
				domains[i] = tt.domains[k%len(tt.domains)]
			}
			all, i := holdersIn(string(domains)), random.IntN(tt.holders)
			rest := slices.Delete(slices.Clone(all), i, i+1)
			for _, h := range rest {
				if Of(h, rest)[0] != Of(h, all)[0] {
					changed++
				}
			}
		}
		if mean := float64(changed) / rounds; mean > tt.mean {
			t.Errorf("%d holders in the domains %s: %.2f heirs change, want at most %v", tt.holders, tt.domains, mean, tt.mean)
		}
	}
}

func sharesDomain(a, b Holder) bool { return a.Domain != "" && a.Domain == b.Domain }

// An heir is in another zone if two are known, and on another host whichever zones are known.
func TestHeirsLeaveZoneAndHost(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, zones, count := drawHolders(t, 2), map[string]bool{}, rapid.IntRange(1, 3).Draw(t, "zones")
		for i, h := range all {
			if h.Domain != "" && rapid.Bool().Draw(t, "known") {
				all[i].Zone = fmt.Sprint(int(h.Domain[0]) % count)
				zones[all[i].Zone] = true
			}
		}
		self := rapid.SampledFrom(all).Draw(t, "self")
		hasOtherHost := slices.ContainsFunc(all, func(h Holder) bool { return h.Domain != self.Domain })
		got := Of(self, all)
		if len(got) == 0 || slices.ContainsFunc(got, func(h Holder) bool {
			return hasOtherHost && sharesDomain(h, self) || len(zones) > 1 && h.Zone != "" && h.Zone == self.Zone
		}) {
			t.Fatalf("%v has the heirs %v", self, got)
		}
	})
}
