package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// A gateway asks three holders a second, and each equally often. It asks a holder each second while that is silent or leaves.
func TestGatewayPollsInTurns(t *testing.T) {
	for name, happen := range map[string]func(l *lab){
		"nothing":           nil,
		"beats are lost":    func(l *lab) { l.drop = func(from, to ring.Member, _ *Message) bool { return from == "G" && to == "f" } },
		"requests are lost": func(l *lab) { l.cores["G"].IsSilent = func(id ring.Member) bool { return id == "f" } },
		"the holder leaves": func(l *lab) { l.setMembers("a", "b", "c", "d", "e", "-f", "G") },
	} {
		l := newLab(t, "a", "b", "c", "d", "e", "f", "G")
		want := map[ring.Member]int{"a": 5, "b": 5, "c": 5, "d": 5, "e": 5, "f": 5}
		if happen != nil {
			happen(l)
			want["f"] = 10
		}
		l.settle()
		beats, drop := map[ring.Member]int{}, l.drop
		l.drop = func(from, to ring.Member, m *Message) bool {
			if from == "G" {
				beats[to]++
			}
			return drop != nil && drop(from, to, m)
		}
		l.advance(10 * time.Second)
		for id := range want {
			if beats[id] != want[id] {
				t.Errorf("%s: %s is asked %d times in 10 s, want %d", name, id, beats[id], want[id])
			}
		}
	}
}

// A gateway learns within two seconds of a missing member that only one of many holders has seen.
func TestPollingGatewayLearnsOfMissing(t *testing.T) {
	ids := []ring.Member{"a", "b", "c", "d", "e", "f", "g", "h", "i", "G"}
	for _, witness := range ids[:9] {
		l := newLab(t, ids...)
		l.cores[witness].addMissedGateway(l.now, Run{ID: "H", Boot: 1})
		if l.advance(2100 * time.Millisecond); l.cores["G"].Counted() != len(ids)+1 {
			t.Errorf("%s has missed a gateway: G counts %d, want %d", witness, l.cores["G"].Counted(), len(ids)+1)
		}
	}
}

// After holders have joined, one redirect for each of them shows a gateway the holders of all partitions.
func TestGatewayFollowsMoves(t *testing.T) {
	l := newLab(t, "a", "G")
	l.start("b", false)
	l.start("c", false)
	l.setMembers("a", "b", "c", "G")
	routes := func() (all string) {
		for p := range ring.Partition(simPartitions) {
			holder, _ := l.cores["G"].Route(p)
			all += string(holder)
		}
		return all
	}
	if got, want := routes(), l.holders(); got != want {
		t.Errorf("before the moves G asks %s, want %s", got, want)
	}
	l.settle()
	for _, joined := range []ring.Member{"b", "c"} {
		p := ring.Partition(strings.Index(l.holders(), string(joined)))
		_, term := l.cores[joined].Route(p)
		l.cores["G"].Learn(p, joined, term)
	}
	if routes() != l.holders() {
		t.Errorf("after the moves G asks %s, want %s", routes(), l.holders())
	}
}
