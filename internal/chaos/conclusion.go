package chaos

import (
	"fmt"
	"slices"
	"strings"
)

// A Promise is one guarantee's result, and is Kept if it held. A Half groups the guarantees against
// either over-admission or false rejections.

// Title returns the guarantee's display name. Name identifies it in JSON.
func (p Promise) Title() string {
	titles := map[string]string{
		"steady: B + r*t": "limit without faults",
		"join, leave, rolling restart, deploy: B + r*t": "limit during joins and leaves",
		"kill: B + r*t + lost":                          "limit during crashes",
		"pause, throttle, cut, slow: B + r*t + split":   "limit during stalls and network faults",
		"all faults together":                           "limit over the whole run",
		"several limits, hang up, retry: B":             "limit during disconnects and retries",
		"charged everywhere or nowhere":                 "multi-limit checks are atomic",
		"nobody notices":                                "errors during joins and leaves",
		"nobody with tokens is refused":                 "false rejections",
		"no spending is made up":                        "overcharged spend",
		"every request is answered":                     "requests without a response",
		"nodes stay up and come back":                   "clean starts and exits",
		"service is normal again":                       "recovery after the surge",
		guaranteeSteps:                                  "planned steps",
		guaranteeNoLostSpend:                            "lost spend",
		guaranteeDeadline:                               "response time",
		guaranteeFailover:                               "failover time",
		guaranteeQuorumFailover:                         "failover time on the quorum side",
		guaranteeConvergence:                            "convergence after a partition heals",
		guaranteeStepDown:                               "step-down time",
	}
	if title, ok := titles[p.Name]; ok {
		return title
	}
	return p.Name
}

// The names of time bounds, which a correct cluster can miss on an overloaded machine.
const (
	guaranteeDeadline       = "by its deadline"
	guaranteeFailover       = "answered in full again"
	guaranteeQuorumFailover = "others answer in full again"
	guaranteeConvergence    = "one holder each after heal"
	guaranteeStepDown       = "wrong rejections end"
)

func (p Promise) isTimeBound() bool {
	return slices.Contains([]string{
		guaranteeDeadline, guaranteeFailover, guaranteeQuorumFailover, guaranteeConvergence, guaranteeStepDown,
	}, p.Name)
}

// Title returns h's display name. Name identifies it in JSON.
func (h Half) Title() string {
	return either(h.Name == TooMuch, "no over-admission", "no false rejections")
}

// Conclusion names the first step that was not done, and the failed guarantees. It separates
// violated limits from missed time bounds.
func (v Verdict) Conclusion() string {
	var limits, times, others []string
	for i := range v.Promises {
		p, group := &v.Promises[i], &others
		if p.isTimeBound() {
			group = &times
		} else if p.Half != "" {
			group = &limits
		}
		if !p.Kept && p.Name != guaranteeSteps && !slices.Contains(*group, p.Title()) {
			*group = append(*group, p.Title())
		}
	}
	switch {
	case v.Kept && v.Stopped:
		return "All guarantees held until the run was stopped."
	case v.Kept:
		return "All guarantees held."
	}
	text := describeUndone(v.Undone) + listAfter("Limit violated", limits) +
		listAfter("Time bound missed", times) + listAfter("Guarantee violated", others)
	if len(limits) == 0 {
		text += "No limit was violated. "
		if v.Overloaded != "" && len(v.Undone) == 0 {
			text += "This machine was overloaded, which may be the cause: repeat the run on an idle one, or lower --rate."
		}
	}
	return strings.TrimSpace(text)
}

func describeUndone(steps []Undone) string {
	if len(steps) == 0 {
		return ""
	}
	first := steps[0]
	text := fmt.Sprintf("Step not done: %s at %.1f s: %s", first.Do, first.At, strings.TrimSuffix(first.Why, "."))
	if len(steps) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(steps)-1)
	}
	return text + ". "
}

func listAfter(heading string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return heading + ": " + strings.Join(items, "; ") + ". "
}
