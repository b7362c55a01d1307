package chaos

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/chaos/surge"
)

// A surge is a spike of LLM calls. A Plan configures a chaos run, and Judge checks its history: the
// verdict is Kept if all guarantees held. Promises has the individual results.

// A valid surge survives --print-plan, and an invalid one is rejected with the reason.
func TestSurgePlans(t *testing.T) {
	for text, expected := range map[string]string{
		"{at: 5s, stream: 2s, burst: 10}":                     "",
		"{at: 5s, overload: 3, for: 10s}":                     "",
		"{at: 5s}":                                            "expected either",
		"{at: 5s, burst: 4001}":                               "expected either",
		"{at: 5s, burst: 1, overload: 3, for: 1s}":            "expected either",
		"{at: 5s, overload: 3, for: 11s}":                     "surge.at: is 5s",
		"{at: 5s, burst: 1, stream: 7s}":                      "7000 streams open",
		"{at: 5s, brust: 1}":                                  "did you mean burst",
		"{at: 5s, burst: 1}\nkeys: 10001":                     "at most 10000 users",
		"{at: 5s, burst: 1}\nsteps: [{at: 1s, do: kill-all}]": "remove the steps",
	} {
		p, err := Parse([]byte("state: true\nlimits: []\nsurge: "+text), false)
		if (err == nil) != (expected == "") || err != nil && !strings.Contains(err.Error(), expected) {
			t.Errorf("%s: %v, expected %q", text, err, expected)
		}
		if err != nil {
			continue
		}
		printed, _ := p.YAML()
		if again, err := Parse(printed, false); err != nil || *again.Surge != *p.Surge {
			t.Errorf("%s was printed as\n%s%v", text, printed, err)
		}
	}
}

// A surge's findings decide the verdict and appear in the report.
func TestSurgeVerdict(t *testing.T) {
	for status, kept := range map[int]bool{http.StatusOK: true, http.StatusTooManyRequests: false} {
		h := &History{
			Plan: Plan{Surge: &Surge{}}, Records: []Record{{}}, surge: &surge.History{Stopped: true, Calls: []surge.Call{{Status: status}}},
		}
		v := Judge(h)
		var page strings.Builder
		if err := WriteReport(&page, h, v); err != nil || v.Kept != kept || !strings.Contains(page.String(), "no funded caller") {
			t.Errorf("status %d: %+v, %v; expected kept: %v, and a report", status, v.Promises, err, kept)
		}
		if WriteHistory(io.Discard, h) == nil {
			t.Error("WriteHistory succeeded, expected an error")
		}
	}
}
