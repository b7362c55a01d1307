package scenario

import (
	"testing"
	"time"
)

func TestStallsDelayChecks(t *testing.T) {
	for command, expected := range map[string]span{
		"list a":      {0, 10 * time.Millisecond},
		"slow 20ms a": {40 * time.Millisecond, 300 * time.Millisecond},
		"pause a":     {250 * time.Millisecond, 700 * time.Millisecond},
	} {
		h := Run(t, mustParse(t, "start a b\nsettle\n"+command+"\nwait 500ms"), logger(t))
		var longest time.Duration
		for _, c := range h.Calls {
			longest = max(longest, c.to-c.from)
		}
		if longest < expected.from || longest > expected.to {
			t.Errorf("%s: the longest check took %v, expected %v to %v", command, longest, expected.from, expected.to)
		}
	}
}

// A real loss is reported unless its cause is among the events.
func TestLossIsVisibleToTheLoad(t *testing.T) {
	h := Run(t, mustParse(t, "start a\nsettle\nwait 3s\nstop a\nstart a\nsettle\nwait 3s"), logger(t))
	if violations := Check(h); len(violations) > 0 {
		t.Errorf("a full stop without state may reset everything, but: %v", violations[0])
	}
	h.Events = nil
	if violations := Check(h); !violates(violations, ForgottenSpend) || !violates(violations, OverAdmission) {
		t.Errorf("expected forgotten spend and over-admission, got %v", violations)
	}
}
