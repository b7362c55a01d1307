package core

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/ring"
)

func startFive(t *testing.T, hasDisks bool) *scenarioCluster {
	t.Helper()
	s := &scenarioCluster{testCluster: newTestCluster(t), bug: noBug, hasDisks: hasDisks, hosts: map[ring.Member]*scenarioHost{}}
	s.drop = func(from, to ring.Member, _ *Message) bool { return s.hosts[from].side != s.hosts[to].side }
	s.do("start", strings.Fields("a b c d e"))
	s.wait("6s")
	return s
}

// Failover waits for fencing only if the second holder may be alive, or may have handed off to an
// unknown member.
func TestFailoverAfterTwoLosses(t *testing.T) {
	for _, tt := range []struct {
		name, fault         string
		sawNonMember, waits bool
	}{
		{name: "both crash", fault: "kill"},
		{name: "the second is alive", fault: "isolate", waits: true},
		{name: "the second saw another member", fault: "kill", sawNonMember: true, waits: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := startFive(t, false)
			s.do("kill", []string{"d"})
			if tt.sawNonMember {
				s.hosts["f"], s.views["e"] = &scenarioHost{}, append(s.views["e"], Member{ID: "f", Boot: 1})
				s.updateView("e")
				s.wait("200ms")
			}
			s.do(tt.fault, []string{"e"})
			held := func() int { return s.cores["a"].Held() + s.cores["b"].Held() + s.cores["c"].Held() }
			s.wait("300ms")
			if (held() < simPartitions) != tt.waits {
				t.Errorf("after 300ms the holders are %s; expected to wait: %v", s.holders(), tt.waits)
			}
			if state := s.wait("3s"); held() != simPartitions || strings.Contains(state, "two holders") {
				t.Errorf("the holders are %s, expected only a, b and c:\n%s", s.holders(), state)
			}
		})
	}
}
