package scenario

import "testing"

// Without faults, every race ends and keeps its last call. One whose key had lost it would be reported.
func TestRacesAreChecked(t *testing.T) {
	h := Run(t, mustParse(t, "start a b\nsettle\nacquire\nreset\nreset\nwait 1s"), logger(t))
	if violations := Check(h); len(violations) > 0 {
		t.Fatal(violations[0])
	}
	for _, r := range h.Races {
		if r.Read == nil {
			t.Fatalf("%s was not read after %v", r.Key, r.Calls)
		}
		r.Read.Decision.Allowed, r.Read.Decision.Remaining = !r.Read.Decision.Allowed, raceQuota
	}
	violations := Check(h)
	if len(violations) != len(h.Races) || !violates(violations, OverAdmission) || !violates(violations, ForgottenSpend) ||
		!violates(violations, FalseRejection) {
		t.Errorf("expected a violation for each of %d races, of three rules, got %v", len(h.Races), violations)
	}
}
