package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// A Verdict is the result of Judge.
type Verdict struct {
	Kept    bool `json:"kept"`    // all steps were done, and all guarantees held
	Stopped bool `json:"stopped"` // the run ended early

	// Overloaded describes the machine's CPU shortage, if any.
	Overloaded string `json:"overloaded,omitempty"`

	Halves   []Half        `json:"halves"`
	Seconds  float64       `json:"seconds"`
	Requests Tally         `json:"requests"`
	Refusals Refusals      `json:"refusals"`
	Spending *Spending     `json:"spending,omitempty"` // nil without budgets
	Promises []Promise     `json:"promises"`
	Faults   []FaultReport `json:"faults"`
	Undone   []Undone      `json:"undone,omitempty"`
	Notes    []string      `json:"notes,omitempty"`
	Plan     Plan          `json:"plan"`

	SplitBrain *SplitBrain `json:"split_brain,omitempty"` // nil unless a fault permits one
}

// The values of Half.Name: no over-admission, and no false rejections.
const (
	TooMuch   = "never too much"
	TooLittle = "never too little"
)

// A Half summarizes the guarantees against either over-admission or false rejections.
type Half struct {
	Name string `json:"name"`
	Kept bool   `json:"kept"`
	Seen string `json:"seen"`
}

// A Tally counts requests by their results.
type Tally struct {
	All      int              `json:"all"`
	Allowed  int              `json:"allowed"`
	Denied   int              `json:"denied"`
	Leased   int              `json:"leased"`   // included in Allowed
	Degraded int              `json:"degraded"` // included in Allowed and Denied
	Failed   int              `json:"failed"`
	Skipped  int64            `json:"skipped"` // could not start in time
	Errors   map[string]int64 `json:"errors,omitempty"`
	Latency  Latency          `json:"latency"`
}

// A Promise is the result for one guarantee. Kept reports whether it held.
type Promise struct {
	Number int    `json:"promise"`        // in the manual's list, or 0
	Half   string `json:"half,omitempty"` // TooMuch, TooLittle or ""
	Name   string `json:"name"`
	Bound  string `json:"bound"`
	Seen   string `json:"seen"`
	Key    string `json:"key,omitempty"`
	Window string `json:"window,omitempty"`
	Kept   bool   `json:"kept"`

	key         int           // index; only for limit guarantees
	worst       oracle.Window // only for limit guarantees
	hasRequests bool
}

// Judge verifies the guarantees against a history.
func Judge(h *History) Verdict {
	if h.surge != nil {
		return verifySurge(h)
	}
	h = h.withSlow()
	j := newChecker(h)
	v := Verdict{
		Kept: true, Stopped: h.Stopped, Seconds: h.Took.Seconds(), Requests: tallyOf(h), Plan: h.Plan, Notes: h.Notes,
		Refusals: h.verifyRejections(), Undone: h.Undone, Overloaded: h.overload(),
	}
	v.Faults = faultReports(h, &v.Refusals)
	v.Promises = append(v.Promises, v.Refusals.guarantee())
	v.Promises = slices.Concat(v.Promises, j.verifyLimits(), j.verifyBans())
	v.Promises = append(v.Promises, j.verifyMultiChecks()...)
	v.Promises = slices.Concat(v.Promises, h.verifyQuorum(), h.verifyStepDown(v.Refusals.withQuorum))
	if v.Spending = j.verifySpending(&v.Refusals); v.Spending != nil {
		v.Promises = append(v.Promises, v.Spending.guarantees()...)
	}
	v.Promises = append(v.Promises, j.verifyResponses(v.Faults)...)
	v.Promises = append(v.Promises, h.verifySteps()...)
	// 0 becomes the largest uint and sorts last
	slices.SortStableFunc(v.Promises, func(a, b Promise) int { return cmp.Compare(uint(a.Number-1), uint(b.Number-1)) })
	for i := range v.Promises {
		v.Kept = v.Kept && v.Promises[i].Kept
	}
	if len(h.Crashed) > 0 && strings.Contains(h.Crashed[0], "\n") {
		v.Notes = append(slices.Clone(v.Notes), h.Crashed[0])
	}
	if !v.Kept {
		v.Notes = slices.Concat(v.Notes, h.serviceOutput)
	}
	v.Halves = []Half{summarizeAdmissions(v.Promises), {Name: TooLittle, Kept: v.Refusals.Wrong == 0, Seen: v.Refusals.summary()}}
	if s := v.Spending; s != nil {
		v.Halves[0].Seen += fmt.Sprintf("; %d of %s of budget spend lost", s.Forgotten, plural(int(s.Spent), "token"))
		v.Halves[1].Seen += fmt.Sprintf("; %s of budgets falsely rejected, %d overcharged",
			plural(int(s.WronglyRefused), "token"), s.Overcharged)
		v.Halves[1].Kept = v.Halves[1].Kept && s.Overcharged == 0
	}
	if v.SplitBrain = j.countSplitBrain(); v.SplitBrain != nil {
		v.Halves[0].Seen += "; " + v.SplitBrain.summary()
	}
	return v
}

func summarizeAdmissions(promises []Promise) Half {
	for _, p := range promises {
		if p.Name == guaranteeQuorum && !p.Kept {
			return Half{Name: TooMuch, Seen: p.Seen}
		}
		if p.Half == TooMuch && !p.Kept {
			return Half{
				Name: TooMuch, Seen: either(p.Name == guaranteeNoLostSpend, "holders do not show what clients spent",
					fmt.Sprintf("%s: %s", p.Key, p.Seen)),
			}
		}
	}
	return Half{Name: TooMuch, Kept: true, Seen: "no key exceeded its limit, beyond the allowance for faults"}
}

// overload returns Verdict.Overloaded.
func (h *History) overload() string {
	var signs []string
	if h.Late > 100*time.Millisecond {
		signs = append(signs, fmt.Sprintf("its timers fired up to %v late", h.Late.Round(time.Millisecond)))
	}
	if h.Crowded > 2 {
		signs = append(signs, fmt.Sprintf("on average %.1f threads were runnable per CPU", h.Crowded))
	}
	if h.Stolen > 0.02 {
		signs = append(signs, fmt.Sprintf("CPU steal time was %.0f%%, with %s above 25%%", 100*h.Stolen, plural(len(h.Withheld), "peak")))
	}
	return strings.Join(signs, "; ")
}

func formatOptions(l Limit) string {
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

func formatDuration(d time.Duration) string {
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

func plural(n int, word string) string {
	if n == 1 {
		return "1 " + word
	}
	return fmt.Sprintf("%d %ss", n, word)
}
