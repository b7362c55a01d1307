package chaos

import (
	"cmp"
	"slices"
	"time"
)

// A fault takes effect at Down and ends at Over, and the cluster has converged at Calm. Its Hit
// marks the keys that the affected node held.

// A FaultReport describes one fault's effects on clients. Durations are in seconds from its start.
type FaultReport struct {
	Kind     string   `json:"kind"`
	Node     string   `json:"node,omitempty"`
	At       float64  `json:"at_s"`
	Took     float64  `json:"took_s"`           // until the node or network recovered
	Agreed   *float64 `json:"agreed_s"`         // until convergence; nil if there was none
	Degraded int      `json:"degraded"`         // responses, until the next fault
	First    *float64 `json:"degraded_first_s"` // until the first degraded response
	Last     *float64 `json:"degraded_last_s"`  // until the last one
	Failed   int      `json:"failed"`           // requests
	Wrong    int      `json:"wrongly_refused"`  // false rejections
	Before   Latency  `json:"latency_before"`   // in the preceding 5 s, excluding the previous fault
	During   Latency  `json:"latency_during"`   // until convergence, and for at least 1 s
	Keys     int      `json:"keys_hit"`         // keys that the node held; -1 if unknown
	Note     string   `json:"note,omitempty"`

	degradedDuringSteal int           // responses
	degradedUntil       time.Duration // since process exit
}

// A Latency summarizes response times in milliseconds. Answers is the number of responses.
type Latency struct {
	Answers int     `json:"answers"`
	P50     float64 `json:"p50_ms"`
	P99     float64 `json:"p99_ms"`
	Max     float64 `json:"max_ms"`
}

func latencyOf(records []Record) Latency {
	var all []time.Duration
	for _, r := range records {
		if r.Outcome != Failed {
			all = append(all, r.Returned-r.Called)
		}
	}
	if len(all) == 0 {
		return Latency{}
	}
	slices.Sort(all)
	at := func(part float64) float64 {
		return float64(all[min(len(all)-1, int(part*float64(len(all))))].Round(time.Microsecond)) / 1e6
	}
	return Latency{Answers: len(all), P50: at(0.5), P99: at(0.99), Max: at(1)}
}

// between returns the requests that began in [from, to).
func (h *History) between(from, to time.Duration) []Record {
	at := func(t time.Duration) int {
		i, _ := slices.BinarySearchFunc(h.Records, t, func(r Record, t time.Duration) int { return cmp.Compare(r.Called, t) })
		return i
	}
	first := at(from)
	return h.Records[first:max(first, at(to))]
}

func faultReports(h *History, rejections *Refusals) []FaultReport {
	all := make([]FaultReport, len(h.Faults))
	for i, f := range h.Faults {
		next, before := h.Took+1, time.Duration(0)
		if i+1 < len(h.Faults) {
			next = h.Faults[i+1].Began
		}
		if i > 0 {
			last := h.Faults[i-1]
			before = max(last.Over, last.Calm)
		}
		r := FaultReport{
			Kind: f.Kind, Node: f.Node, At: f.Began.Seconds(), Took: (f.Over - f.Began).Seconds(), Keys: -1, Note: f.Note,
			Before: latencyOf(h.between(max(before, f.Began-5*time.Second), f.Began)),
			During: latencyOf(h.between(f.Began, max(f.Began+time.Second, f.Calm))),
		}
		if f.Calm != 0 {
			r.Agreed = seconds(f.Calm - f.Began)
		}
		if f.Hit != nil {
			r.Keys = countTrue(f.Hit)
		}
		h.countEffects(&r, f, next)
		r.Wrong = rejections.countIn(f.Began, next)
		all[i] = r
	}
	return all
}

// countEffects counts the degraded and failed requests from f to the next fault.
func (h *History) countEffects(r *FaultReport, f Fault, next time.Duration) {
	broken := h.downtimes()
	// Requests in flight when a fault begins belong to it.
	for _, one := range h.between(f.Began-h.Plan.Timeout, next) {
		switch {
		case one.Returned < f.Began || one.Returned >= next && next < h.Took:
		case one.Outcome == Failed && !h.wasNodeDown(one, broken) && !h.clientTimedOutFirst(&one):
			r.Failed++
		case one.Outcome != Failed && one.Source == SourceDegraded:
			r.Degraded++
			if h.hadCPUSteal(one) {
				r.degradedDuringSteal++
			}
			if r.First == nil {
				r.First = seconds(one.Returned - f.Began)
			}
			r.Last = seconds(one.Returned - f.Began)
			if after := one.Called - f.Down; after < max(0, r.degradedUntil)+slowGap { // later ones have another cause
				r.degradedUntil = max(r.degradedUntil, after)
			}
		}
	}
}

func seconds(d time.Duration) *float64 {
	s := d.Seconds()
	return &s
}

func countTrue(all []bool) int {
	n := 0
	for _, b := range all {
		if b {
			n++
		}
	}
	return n
}

func tallyOf(h *History) Tally {
	t := Tally{All: len(h.Records), Skipped: h.Skipped, Errors: h.Errors, Latency: latencyOf(h.Records)}
	for _, r := range h.Records {
		switch r.Outcome {
		case Allowed:
			t.Allowed++
			if r.Source == SourceLease {
				t.Leased++
			}
		case Denied:
			t.Denied++
		default:
			t.Failed++
		}
		if r.Outcome != Failed && r.Source == SourceDegraded {
			t.Degraded++
		}
	}
	return t
}
