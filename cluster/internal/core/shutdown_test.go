package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// The last holder of a slow stop waits to become the only voter, even if gossip has yet to report
// that an earlier one drains.
func TestSlowStopIsRecognizedWithoutGossip(t *testing.T) {
	for _, c := range []struct {
		name     string
		steps    string // stops, exits ("-") and waits, after which d stops
		mayDrain bool
	}{
		{"within a second", "a b c 900ms", true},
		{"each within a second of the previous", "a 800ms b c 800ms", true},
		{"after the others may drain", "a b c 1260ms", false},
		{"after the first may drain", "a 1260ms b c 20ms", false},
		{"after the first has left", "a 1260ms b c -a 500ms", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &scenarioCluster{testCluster: newTestCluster(t), hasDisks: true, hosts: map[ring.Member]*scenarioHost{}}
			s.do("start", []string{"a", "b", "c", "d"})
			s.wait("10s")
			for step := range strings.FieldsSeq(c.steps) {
				if _, err := time.ParseDuration(step); err == nil {
					s.wait(step)
				} else if name, exits := strings.CutPrefix(step, "-"); exits {
					s.do("drain", []string{name})
				} else {
					NewShutdown(s.cores[ring.Member(step)]).MayDrain(s.now)
				}
			}
			if ok, isTogether := NewShutdown(s.cores["d"]).MayDrain(s.now); ok != c.mayDrain || isTogether != c.mayDrain {
				t.Errorf("MayDrain = %t, %t, want both %t", ok, isTogether, c.mayDrain)
			}
		})
	}
}
