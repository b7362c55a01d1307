package testtier

import "testing"

// A recorder notes how a test would have ended.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skipf(string, ...any)  { r.end("skip") }
func (r *recorder) Fatalf(string, ...any) { r.end("fail") }

// end keeps the first outcome, because a real test would stop there.
func (r *recorder) end(outcome string) {
	if r.outcome == "run" {
		r.outcome = outcome
	}
}

func TestTierRunsOnlyIfSelected(t *testing.T) {
	for name, mark := range map[string]func(testing.TB){"slow": Slow, "realtime": Realtime, "process": Process, "long": Long} {
		for value, want := range map[string]string{"": "skip", "other": "skip", name: "run", "other," + name: "run", "all": "run"} {
			t.Setenv("TEST_TIER", value)
			r := recorder{TB: t, outcome: "run"}
			mark(&r)
			if r.outcome != want {
				t.Errorf("tier %s with TEST_TIER=%s: got %s, want %s", name, value, r.outcome, want)
			}
		}
	}
}

func TestMissingFailsIfStrict(t *testing.T) {
	for value, want := range map[string]string{"": "skip", "false": "skip", "true": "fail"} {
		t.Setenv("TEST_STRICT", value)
		r := recorder{TB: t, outcome: "run"}
		Missing(&r, "%s is not installed", "curl")
		if r.outcome != want {
			t.Errorf("TEST_STRICT=%s: got %s, want %s", value, r.outcome, want)
		}
	}
}
