package scenario

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A mark is a violation only if the failed holder b and heir c are of the newest wave, which older
// holders outnumber.
func TestCheckFailedReleases(t *testing.T) {
	const old, wave = "0s start a d e; 1s admitted a d e; 1s replicated;", "2s start b c; 3s admitted b c; 4s replicated;"
	read := Call{
		span: span{5 * time.Second, 5 * time.Second}, Node: "a", Decisions: bucket.Decisions{{Allowed: true, Remaining: 1}},
		Requests: []bucket.Request{{Key: "quota", Limit: bucket.Limit{Burst: 1}}},
	}
	for events, expected := range map[string]bool{
		old + wave + "10s kill b c":                                     true,
		old + wave + "10s kill b c; 10s vanish b c":                     true,
		old + wave + "10s pause b c":                                    false,
		old + wave + "10s kill b c d":                                   false,
		old + wave + "9s stop d; 10s kill b c":                          false,
		old + wave + "9s partition d; 10s kill b c":                     false,
		old + wave + "5s start f; 10s kill b c":                         true, // a gateway
		old + wave + "5s start f; 6s admitted f; 10s kill b c":          false,
		"0s start b c; 1s start a d e; 2s admitted a d e; 10s kill b c": false,
	} {
		h := &History{Calls: []Call{read}, Nodes: []string{"a", "b", "c", "d", "e", "f"}, Events: parseEvents(t, events+"; 11s cold")}
		placeAtBAndC(h)
		if got := violates(Check(h), FailedRelease); got != expected {
			t.Errorf("%s: violation is %t, expected %t", events, got, expected)
		}
	}
}
