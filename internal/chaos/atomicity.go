package chaos

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file verifies that a multi-limit check (a Joint) charges all of its keys or none, even if
// its client disconnects and retries. Shared keys are the ones that these checks use; a spent key
// was drained beforehand. Each Promise is one guarantee's result.

// A charge counts the tokens taken from a SharedKey.
type charge struct {
	admitted int64 // according to clients
	unknown  int64 // possibly admitted after a disconnect
	taken    int64 // according to the holder
}

func (h *History) charges() []charge {
	all := make([]charge, len(h.Shared))
	for i, k := range h.Shared {
		all[i].taken = k.Limit.parsed.Burst - k.Left
		if k.spent {
			all[i].admitted = k.Limit.parsed.Burst
		} else if k.tried {
			all[i].unknown = k.Limit.parsed.Burst
		}
	}
	for _, j := range h.Joints {
		admitted, unknown := j.isAdmitted(), h.isUnknown(j)
		for _, k := range j.Keys {
			if admitted {
				all[k].admitted++
			} else if unknown {
				all[k].unknown++
			}
		}
	}
	return all
}

func (j Joint) isAdmitted() bool {
	return slices.ContainsFunc(j.Tries, func(t Try) bool { return t.Outcome == Allowed })
}

// isUnknown reports whether the multi-limit check j may have been charged after its client
// disconnected. A check of a spent key is always denied, but a killed node cannot refund its other
// keys.
func (h *History) isUnknown(j Joint) bool {
	first, last := j.Tries[0], j.Tries[len(j.Tries)-1]
	for _, f := range h.Faults {
		if !isGraceful(f.Kind) && f.Began <= last.Returned+time.Second && max(f.Over, f.Down) >= first.Called {
			return true
		}
	}
	return !slices.ContainsFunc(j.Keys, func(k int32) bool { return h.Shared[k].spent })
}

// worstCharge returns the key with the largest charge error in tokens: positive if overcharged,
// negative if undercharged.
func (h *History) worstCharge() (key int, differs int64) {
	var series []*oracle.Series // created when needed
	for i, c := range h.charges() {
		if h.Shared[i].Left < 0 {
			continue
		}
		over := max(0, c.taken-c.admitted-c.unknown)
		if h.Shared[i].Limit.ColdStart == "empty" && slices.ContainsFunc(h.Faults, func(f Fault) bool { return !isGraceful(f.Kind) }) {
			over = 0 // the bucket may have been lost and recreated empty
		}
		if missing := c.admitted - c.taken; missing > 0 {
			if series == nil {
				series = h.seriesOfShared()
			}
			over = min(0, h.sharedSlack(h.Shared[i].Limit, series[i])-missing)
		}
		if max(over, -over) > max(differs, -differs) {
			key, differs = i, over
		}
	}
	return key, differs
}

// sharedSlack returns the extra tokens that faults allow a shared key.
func (h *History) sharedSlack(l Limit, calls *oracle.Series) (tokens int64) {
	for _, s := range h.slacks(l, -1, calls.Admissions()) {
		tokens += s.Tokens
	}
	return tokens
}

func (h *History) isMischarged() bool {
	_, differs := h.worstCharge()
	return differs != 0
}

func (h *History) seriesOfShared() []*oracle.Series { return h.admittedSeries()[h.Plan.Keys:] }

// verifyMultiChecks checks that multi-limit checks are atomic and within their limits.
func (j *checker) verifyMultiChecks() []Promise {
	if len(j.Joints) == 0 {
		return nil
	}
	limit := Promise{
		Number: 8, Half: TooMuch, Name: "several limits, hang up, retry: B", Kept: true, Bound: "-", Seen: "no request was admitted",
	}
	most := int64(0)
	for i, s := range j.seriesOfShared() {
		l, admissions := j.Shared[i].Limit, s.Admissions()
		w, ok := oracle.WorstOf(l.parsed, admissions, j.slacks(l, -1, admissions), nil)
		if over := w.Over(l.parsed); ok && (limit.Key == "" || over > most) {
			most = over
			limit.Key, limit.Kept, limit.Bound = j.Shared[i].Name, over <= 0, plural(int(w.Allowed(l.parsed)), "token")
			limit.Window = fmt.Sprintf("%.2f-%.2fs", w.From.Seconds(), w.To.Seconds())
			limit.Seen = fmt.Sprintf("%d admitted under %s%s", w.Cost, l.Limit, formatOptions(l))
		}
	}
	charged := Promise{
		Number: 8, Name: "charged everywhere or nowhere", Bound: "0 tokens differ", Kept: true,
		Seen: "0 in " + plural(len(j.Joints), "check"),
	}
	if key, differs := j.worstCharge(); differs != 0 {
		charged.Kept, charged.Key = false, j.Shared[key].Name
		charged.Seen = either(differs > 0, fmt.Sprintf("%d charged for denied checks", differs),
			fmt.Sprintf("%d admitted and not charged", -differs))
	}
	return []Promise{limit, charged}
}
