package chaos

import "testing"

// A Promise is the result for one guarantee, and Kept means that it held. Half: TooMuch marks a
// guarantee against over-admission.

// The conclusion names what failed. Overload may excuse a time bound, but never a violated limit.
func TestConclusion(t *testing.T) {
	late, exceeded := Promise{Name: guaranteeFailover}, Promise{Name: "kill: B + r*t + lost", Half: TooMuch}
	for _, c := range []struct {
		verdict Verdict
		want    string
	}{
		{Verdict{Kept: true, Promises: []Promise{{Name: guaranteeFailover, Kept: true}}}, "All guarantees held."},
		{Verdict{Promises: []Promise{late, late}}, "Time bound missed: failover time. No limit was violated."},
		{
			Verdict{Promises: []Promise{{Name: "nobody notices"}}},
			"Guarantee violated: errors during joins and leaves. No limit was violated.",
		},
		{
			Verdict{Promises: []Promise{{Name: guaranteeSteps}}, Undone: []Undone{{Do: Leave, At: 9, Why: "b hangs"}, {Do: Kill}}},
			"Step not done: leave at 9.0 s: b hangs (and 1 more). No limit was violated.",
		},
		{
			Verdict{Promises: []Promise{late, exceeded}, Overloaded: "busy"},
			"Limit violated: limit during crashes. Time bound missed: failover time.",
		},
		{
			Verdict{Promises: []Promise{late}, Overloaded: "busy"},
			"Time bound missed: failover time. No limit was violated. " +
				"This machine was overloaded, which may be the cause: repeat the run on an idle one, or lower --rate.",
		},
	} {
		if got := c.verdict.Conclusion(); got != c.want {
			t.Errorf("conclusion of %+v\n got %q\nwant %q", c.verdict.Promises, got, c.want)
		}
	}
}
