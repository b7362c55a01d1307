package oracle

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A Ledger verifies a recorded history of calls. Refusals.Wrong counts false rejections, for which
// an ideal bucket had enough tokens (Spare) beyond a tolerance for leases. Kept means that no limit
// was exceeded. An exempt call was not decided by the limit.

const deniedField = `,"admitted":false`

func TestFalseRejections(t *testing.T) {
	const tokyo = "quota 1 per day in Asia/Tokyo"
	lateInTokyo := call(tokyo, "2026-01-31T14:59:58Z", "2026-01-31T14:59:59Z", "")
	for _, c := range []struct {
		name, history string
		want          int
	}{
		{"a nanosecond early", call("1/s", 0, 1, "") + call("1/s", 1.999999999, 3, deniedField), 0},
		{"just refilled", call("1/s", 0, 1, "") + call("1/s", 2, 3, deniedField), 1},
		{"within the tolerance", call("6000/m", 0, 0, `,"cost":5900`) + call("6000/m", 0, 0.01, deniedField), 0},
		{"beyond the tolerance", call("6000/m", 0, 0, `,"cost":5899`) + call("6000/m", 0, 0.01, deniedField), 1},
		{"more than the burst", call("quota 2", 1, 2, deniedField+`,"cost":3`), 0},
		{"a million a day", call("1000000/d", 0, 1, `,"cost":1000000`) + call("1000000/d", 80000, 80001, deniedField+`,"cost":900000`), 1},
		{"the same day", lateInTokyo + call(tokyo, "2026-01-31T14:59:59.5Z", "2026-01-31T15:00:02Z", deniedField), 0},
		{"the next day by one clock", lateInTokyo + call(tokyo, "2026-01-31T15:00:00.05Z", "2026-01-31T15:00:02Z", deniedField), 0},
		{"the next day", lateInTokyo + call(tokyo, "2026-01-31T15:00:01Z", "2026-01-31T15:00:02Z", deniedField), 1},
		{"a release without its answer", call("concurrency 1", 1, 2, `,"released":3`) + call("concurrency 1", 5, 6, deniedField), 0},
		{"a free slot", call("concurrency 1", 1, 2, `,"released":3,"freed":4`) + call("concurrency 1", 5, 6, deniedField), 1},
		{"charged much later", call("1/s", 0, 1, `,"admitted":null`) + call("1/s", 100, 101, deniedField), 0},
		{
			"an id is charged once",
			call("quota 2", 1, 2, `,"id":"a","admitted":null`) + call("quota 2", 3, 4, `,"id":"a"`) + call("quota 2", 5, 6, deniedField), 1,
		},
		{"an exempt admission", call("quota 1", 1, 2, `,"exempt":true`) + call("quota 1", 3, 4, deniedField), 0},
		{"during an exempt rejection", call("quota 1", 1, 4, deniedField+`,"exempt":true`) + call("quota 1", 2, 3, deniedField), 0},
		{"before an exempt rejection", call("quota 1", 1, 2, deniedField) + call("quota 1", 3, 4, deniedField+`,"exempt":true`), 1},
		{"an exempt refusal", call("quota 1", 1, 2, deniedField+`,"exempt":true`) + call("quota 1", 3, 4, deniedField), 0},
		{"refusals take nothing", call("quota 1", 1, 2, deniedField) + call("quota 1", 3, 4, deniedField), 2},
		{"another limit denied", call("quota 1", 1, 2, "") + call("quota 1", 3, 4, deniedField) + call("quota 5", 3, 4, deniedField), 0},
		{"no limit denied", call("quota 2", 1, 2, "") + call("quota 2", 3, 4, deniedField) + call("quota 5", 3, 4, deniedField), 2},
		{"one bucket twice in a request", call("quota 1", 3, 4, deniedField) + call("quota 1", 3, 4, deniedField), 0},
	} {
		if r := verifyHistory(t, c.history); r.Refusals.Wrong != c.want || !r.Refusals.Judged {
			t.Errorf("%s: %+v, want %d wrong", c.name, r.Refusals, c.want)
		}
	}
}

// The report names the first false rejection of a key, and its limit still counts as kept.
func TestFalseRejectionIsNamed(t *testing.T) {
	r := verifyHistory(t,
		call("quota 9", 1, 2, `,"cost":4`)+call("quota 9", 3, 4, deniedField+`,"cost":6`)+
			call("quota 9", 5, 6, deniedField+`,"cost":2`)+call("quota 9", 7, 8, deniedField))
	want := []WrongRefusal{{Key: "k", Limit: "quota 9", Wrong: 2, Line: 3, Began: Moment{5 * time.Second, true}, Cost: 2, Spare: 5}}
	if diff := cmp.Diff(want, r.Refusals.Keys); diff != "" || !r.Kept {
		t.Errorf("kept: %v\n%s", r.Kept, diff)
	}
}

// With too many denied calls, the verifier still verifies the limits, and reports that it has not
// verified the rejections.
func TestTooManyRejections(t *testing.T) {
	l := Ledger{MaxKept: 3}
	history := strings.Repeat(call("quota 9", 1, 2, deniedField), 4) + call("quota 9", 3, 4, `,"cost":10`)
	if err := ReadHistory(strings.NewReader(history), l.Add); err != nil {
		t.Fatal(err)
	}
	if r, err := l.Judge(); err != nil || r.Kept || r.Refusals.Judged || r.Refusals.Wrong != 0 {
		t.Errorf("%+v, %v; want a broken limit, and rejections that are not verified", r, err)
	}
}
