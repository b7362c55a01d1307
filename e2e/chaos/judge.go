package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/e2e/oracle"
)

// A Verdict is the result of Judge.
type Verdict struct {
	Kept     bool          `json:"kept"`    // all judged promises were kept
	Stopped  bool          `json:"stopped"` // the run ended before the end of the plan
	Seconds  float64       `json:"seconds"`
	Requests Tally         `json:"requests"`
	Promises []Promise     `json:"promises"`
	Faults   []FaultReport `json:"faults"`
	Notes    []string      `json:"notes,omitempty"`
	Plan     Plan          `json:"plan"`
}

// A Tally counts requests by their results.
type Tally struct {
	All      int              `json:"all"`
	Allowed  int              `json:"allowed"`
	Denied   int              `json:"denied"`
	Leased   int              `json:"leased"`   // allowed requests that were decided by a lease
	Degraded int              `json:"degraded"` // allowed and denied requests with a degraded answer
	Failed   int              `json:"failed"`
	Skipped  int64            `json:"skipped"` // requests that were not sent, because they could not start in time
	Errors   map[string]int64 `json:"errors,omitempty"`
	Latency  Latency          `json:"latency"`
}

// A Promise is one line of the verdict.
type Promise struct {
	Number int    `json:"promise"` // number in the documented list of promises; 0 if it has none
	Name   string `json:"name"`
	Bound  string `json:"bound"`
	Seen   string `json:"seen"`
	Key    string `json:"key,omitempty"`
	Window string `json:"window,omitempty"`
	Kept   bool   `json:"kept"`

	key    int           // index of the key; set for promises about limits
	worst  oracle.Window // set for promises about limits
	judged bool          // there were requests to judge
}

// Judge returns which promises the fleet kept, according to the history.
func Judge(h *History) Verdict {
	h = h.withSlow()
	j := newJudge(h)
	v := Verdict{
		Kept: true, Stopped: h.Stopped, Seconds: h.Took.Seconds(), Requests: tallyOf(h), Plan: h.Plan, Notes: h.Notes,
		Faults: faultReports(h),
	}
	v.Promises = append(v.Promises, j.limitPromises()...)
	v.Promises = append(v.Promises, j.jointPromises()...)
	v.Promises = append(v.Promises, j.answerPromises(v.Faults)...)
	slices.SortStableFunc(v.Promises, func(a, b Promise) int { return cmp.Compare(uint(a.Number-1), uint(b.Number-1)) }) // 0 becomes the largest uint and sorts last
	for i := range v.Promises {
		v.Kept = v.Kept && v.Promises[i].Kept
	}
	if h.Stolen > 0.02 {
		v.Notes = append(v.Notes, fmt.Sprintf("the host of this virtual machine gave %.0f%% of its processors' time to others, and at %s a quarter or more", 100*h.Stolen, plural(len(h.Withheld), "time")))
	}
	if h.Late > 100*time.Millisecond {
		v.Notes = append(v.Notes, fmt.Sprintf("this machine's timers fired up to %v late: it is overloaded, which may be the reason for long durations", h.Late.Round(time.Millisecond)))
	}
	return v
}

// options formats the options of l for people.
func options(l Limit) string {
	var words []string
	for _, w := range []string{l.Durability, l.OnLost, either(l.ColdStart == "empty", "cold start empty", "")} {
		if w != "" {
			words = append(words, w)
		}
	}
	if len(words) == 0 {
		return ""
	}
	return " (" + strings.Join(words, ", ") + ")"
}

// brief rounds d for people and formats it.
func brief(d time.Duration) string {
	switch {
	case d >= 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d >= time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d >= time.Millisecond:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Microsecond).String()
}

// plural formats n and word, and appends an s to word unless n is 1.
func plural(n int, word string) string {
	if n == 1 {
		return "1 " + word
	}
	return fmt.Sprintf("%d %ss", n, word)
}
