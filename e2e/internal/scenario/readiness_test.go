package scenario

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The gateway gets a check every half second during a verdict that begins at 10 s.
func TestCheckReadiness(t *testing.T) {
	const split = "10s partition b c; 40s heal b c"
	decided, degraded := bucket.Decision{Allowed: true}, bucket.Decision{Degraded: true}
	for name, tc := range map[string]struct {
		events       string
		isReady      bool
		lasts, waits time.Duration
		decision     bucket.Decision
		isViolation  bool
	}{
		"ready, and serves":           {"", true, 5 * time.Second, 0, decided, false},
		"ready without a quorum":      {split, true, 5 * time.Second, 0, degraded, true},
		"ready, but briefly":          {split, true, readinessLag, 0, degraded, false},
		"ready, and outwaits it":      {split, true, 4 * time.Second, holderWait, decided, true},
		"ready, and served anyway":    {split, true, 5 * time.Second, 0, decided, false},
		"ready, with one holder lost": {"10s partition b", true, 5 * time.Second, 0, degraded, false},
		"ready next to a slow node":   {"10s slow a;" + split, true, 5 * time.Second, 0, degraded, false},
		"not ready, but serves":       {"", false, 5 * time.Second, 0, decided, true},
		"not ready without a quorum":  {split, false, 5 * time.Second, 0, degraded, false},
		"not ready, and forwards":     {split, false, 5 * time.Second, 0, decided, false},
		"waits for a restart":         {"10s partition b c; 13s start e; 40s heal b c", false, 5 * time.Second, holderWait, degraded, false},
		"not ready, but waits":        {split, false, 5 * time.Second, holderWait, degraded, true},
	} {
		v := &Verdict{from: 10 * time.Second, to: 10*time.Second + tc.lasts, Node: "gw", IsReady: tc.isReady}
		h := &History{Events: parseEvents(t, "0s start a b c d gw; 1s admitted a b c d; 1s replicated;"+tc.events)}
		for at := v.from; at <= v.to; at += 500 * time.Millisecond {
			h.Calls = append(h.Calls, Call{
				from: at, to: at + tc.waits, Node: v.Node, Requests: make([]bucket.Request, 1), Decisions: bucket.Decisions{tc.decision},
			})
		}
		c := checker{model: newModel(h)}
		if c.checkReadiness(v); len(c.violations) > 0 != tc.isViolation {
			t.Errorf("%s: got %v, expected a violation: %t", name, c.violations, tc.isViolation)
		}
	}
}
