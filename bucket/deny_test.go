package bucket

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDenial(t *testing.T) {
	no, some := Request{Limit: Limit{Window: DenyAll}}, Request{Limit: Limit{Burst: 5}, Cost: 1}
	if ds := Denial([]Request{some, some}); ds != nil {
		t.Errorf("without such a limit: %+v, want nothing", ds)
	}
	got := Denial([]Request{some, no, some})
	want := Decisions{{Allowed: true}, {RetryAfter: Never, ResetAfter: Never}, {Allowed: true}}
	if len(got) != 3 || got[0] != want[0] || got[1] != want[1] || got[2] != want[2] {
		t.Errorf("Denial:\n%s", cmp.Diff(want, got))
	}
}
