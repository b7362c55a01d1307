package roles

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A candidate is a node without partitions (a gateway) that may become a holder. A retiring holder
// offers its seat, or ring position, to a successor. Needs is a holder's estimate of the required
// holder count. A Domain is a failure domain, such as a host.

// newMembers returns members oldest first.
func newMembers(holders, candidates int) (members []gossip.Member) {
	for i := range holders + candidates {
		m := gossip.Member{ID: ring.Member(fmt.Sprintf("n%03d", i)), Boot: uint64(i + 1)}
		m.Gateway, m.Candidate = i >= holders, i >= holders
		members = append(members, m)
	}
	return members
}

// promote makes m a holder at the given seat (ring position).
func promote(m *gossip.Member, seat ring.Member) {
	m.Gateway, m.ElectionState = false, gossip.ElectionState{Seat: seat}
}

func idsOf(members []gossip.Member) (ids []ring.Member) {
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids
}

func TestWanted(t *testing.T) {
	for _, c := range []struct {
		nodes, fixed int
		needs        uint16
		want         int
	}{
		{3, 0, 0, 7},
		{30, 0, 0, 7},
		{63, 0, 0, 7},
		{64, 0, 0, 8},
		{200, 0, 0, 14},
		{1000, 0, 0, 31},
		{30, 5, 12, 5},
		{30, 0, 12, 12},
		{200, 0, 5000, 32},
		{1000, 0, 5000, 62},
	} {
		members := newMembers(1, c.nodes-1)
		members[0].Needs = c.needs
		if got := Wanted(members, c.fixed); got != c.want {
			t.Errorf("%+v: %d holders are wanted", c, got)
		}
	}
}

func TestNeeds(t *testing.T) {
	for keys, want := range map[int]uint16{0: 0, 690: 0, 710: 8, 1000: 10} {
		if got := Needs(keys, 1000, 1.0/7); got != want {
			t.Errorf("%d of 1,000 keys at one of seven holders need %d holders, want %d", keys, got, want)
		}
	}
}

func TestOldestAreSelected(t *testing.T) {
	for _, candidates := range []int{2, 3, 20} {
		if diff := cmp.Diff([]ring.Member{"n005", "n006"}, idsOf(Selected(newMembers(5, candidates), 0))); diff != "" {
			t.Errorf("of %d candidates:\n%s", candidates, diff)
		}
	}
}

// Holders are added until no domain has half of them, if that is possible.
func TestDomains(t *testing.T) {
	for _, c := range []struct {
		holders, candidates string
		want                int
	}{
		{"", "aaaabbbbcccc", 7}, {"aaaaaaa", "bbbbbbcccccc", 8}, {"aaaabbb", "aaaabbbb", 0}, {"aaabbcc", "abc", 0}, {"aaaabbc", "aaabc", 2},
	} {
		members := newMembers(len(c.holders), len(c.candidates))
		for i, domain := range c.holders + c.candidates {
			members[i].Domain = string(domain)
		}
		if got := Selected(members, 0); len(got) != c.want {
			t.Errorf("%+v: %v are selected", c, idsOf(got))
		}
	}
}

func TestSuccessorKeepsDomainsApart(t *testing.T) {
	members := newMembers(7, 3)
	for i, domain := range "aaabbcc" + "bca" {
		members[i].Domain = string(domain)
	}
	if next, _ := Successor(members, members[3], 0); next.Domain != "b" {
		t.Errorf("the successor of a holder in b is in %q", next.Domain)
	}
}

// The oldest surplus holders leave without a successor.
func TestSurplusShrinks(t *testing.T) {
	members := newMembers(9, 5)
	for i, m := range members[:9] {
		if _, ok := Successor(members, m, 0); ok != (i >= 2) {
			t.Errorf("%s names a successor: %v", m.ID, ok)
		}
	}
}

// Holders retire and candidates accept in any order. In the end each seat has gone to one of the youngest nodes.
func TestSuccessionInAnyOrder(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		members, leavers := newMembers(7, 20), rapid.IntRange(1, 7).Draw(t, "leavers")
		before := slices.Sorted(maps.Values(Seats(members)))
		step := func(i int) {
			m := &members[i]
			if seat, ok := Offered(members, *m); ok && m.Candidate {
				promote(m, seat)
			} else if next, ok := Successor(members, *m, 0); ok && i < leavers {
				m.Retiring, m.Successor = true, next.IncarnationID()
			}
			if after := slices.Sorted(maps.Values(Seats(members))); !slices.Equal(before, after) || len(Selected(members, 0)) > 0 {
				t.Fatalf("the seats are %q, and %v are selected", after, idsOf(Selected(members, 0)))
			}
		}
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(members)-1), 0, 60).Draw(t, "steps") {
			step(i)
		}
		for i := range 2 * len(members) {
			step(i % len(members))
		}
		for id, seat := range Seats(members) {
			if isLeaver := seat < members[leavers].ID; isLeaver != (id != seat) || isLeaver && id < members[len(members)-2*leavers].ID {
				t.Fatalf("%s has the seat %s", id, seat)
			}
		}
	})
}

// A node that comes back under its name does not get the seat that its successor has.
func TestNoSeatIsTakenTwice(t *testing.T) {
	members := newMembers(2, 1)
	members[0].Seat, members[1].Seat = "n001", ""
	if seats := Seats(members); seats["n000"] != "n001" || seats["n001"] == "n001" {
		t.Errorf("the seats are %q", seats)
	}
	members[0].Seat = "n002"
	if seat := NewSeat(members, members[2]); seat == "" || seat.Validate() != nil {
		t.Errorf("the new seat is %q, want a spare one", seat)
	}
}

// Holders keep a quorum without one zone of three, and otherwise without one host.
func TestZones(t *testing.T) {
	for _, c := range []struct {
		holders            int
		zones, hosts, want string // want lists the selected hosts
	}{
		{0, "111122223333", "abcdefghijkl", "aeibfjc"},
		{7, "1111223" + "1123", "abcdefg" + "hijk", "kj"},
		{7, "1111222" + "1122", "abcdefg" + "hijk", ""},
		{7, "1111222" + "1122", "aaaaefg" + "aajk", "jk"},
		{7, "1111111" + "1111", "aaaaefg" + "aajk", "jk"},
	} {
		members, got := newMembers(c.holders, len(c.zones)-c.holders), ""
		for i := range members {
			members[i].Zone, members[i].Domain = c.zones[i:i+1], c.hosts[i:i+1]
		}
		for _, m := range Selected(members, 0) {
			got += m.Domain
		}
		if got != c.want {
			t.Errorf("%+v: %q are selected", c, got)
		}
	}
}
