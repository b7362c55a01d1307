package chaos

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// The checker models only bans that outlast the run. Such a ban begins with the key's first denial,
// and from then on every request must be rejected, although the bucket refills.

const minBan = 24 * time.Hour

// mayBanFrom returns when the first request began that may have been denied, and so banned each key.
func (h *History) mayBanFrom(levelsOf func(key int32) *oracle.Levels) map[int32]time.Duration {
	from, levels := map[int32]time.Duration{}, map[int32]*oracle.Levels{}
	for q := range h.requests() {
		key := q.keys[0]
		if q.outcome == Allowed || !h.anyLimit(key).written.HasBan() {
			continue
		}
		if levels[key] == nil {
			levels[key] = levelsOf(key)
		}
		if first, ok := from[key]; (!ok || q.From < first) && levels[key].Spare(q.From, q.To) < q.cost {
			from[key] = q.From
		}
	}
	return from
}

// verifyBans finds admissions after a holder's denial.
func (j *checker) verifyBans() []Promise {
	if !slices.ContainsFunc(j.Plan.Limits, func(l Limit) bool { return l.written.HasBan() }) {
		return nil
	}
	denials := map[int32][]oracle.Span{}
	for q := range j.requests() {
		if key := q.keys[0]; q.outcome == Denied && !q.degraded && j.anyLimit(key).written.HasBan() {
			denials[key] = append(denials[key], q.Span)
		}
	}
	p, lifted := Promise{Number: 1, Half: TooMuch, Name: "no ban is lifted", Bound: "0 keys"}, 0
	for key := range j.Plan.Keys {
		for _, a := range j.admitted[key] {
			if slices.ContainsFunc(denials[int32(key)], func(d oracle.Span) bool { return d.To < a.Called && !j.mayLoseBan(key, d, a) }) {
				if lifted++; lifted == 1 {
					p.Key, p.Window = keyName(key), "at "+formatDuration(a.Called)
				}
				break
			}
		}
	}
	p.Kept, p.Seen = lifted == 0, fmt.Sprintf("%d of %s admitted again", lifted, plural(len(denials), "banned key"))
	return []Promise{p}
}

// mayLoseBan reports whether a fault between the denial d and the admission a may have lost the
// bucket, or came before the ban was replicated: only the denial that begins it waits for that.
func (j *checker) mayLoseBan(key int, d oracle.Span, a oracle.Admission) bool {
	return slices.ContainsFunc(j.slack[key], func(s oracle.Slack) bool { return s.To >= d.From && s.From <= a.Returned }) ||
		slices.ContainsFunc(j.Faults, func(f Fault) bool {
			return f.isLoss() && j.isDuring(f, oracle.Span{From: d.From, To: d.To + asyncReplication + j.Plan.Delay + f.Late}) &&
				f.Began <= a.Returned
		})
}
