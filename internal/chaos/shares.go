package chaos

import (
	"slices"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// An outage is a period in which nodes may admit requests from shares: their local fractions of a limit.
type outage struct {
	oracle.Span
	even bool // exactly half of the holders may have been reachable, so quotas have shares too
}

// outages returns the outages that faults caused. They do not overlap. Short stalls have their own
// rule in stallSlack.
func (h *History) outages() (all []outage) {
	for _, f := range h.Faults {
		if isGraceful(f.Kind) || f.isShortStall() || isKill(f.Kind) && f.Kind != KillAll && !h.hasFixedQuorum(f.Began) {
			continue
		}
		o := outage{From: f.Began - fenceWait, To: max(h.spanOf(f).To, h.convergedAt(f)+cooldown)}
		o.even = h.isEvenSplit(f) || f.Holders == 2 || f.Kind == KillAll && f.Holders%2 == 0
		if f.Kind == Kill && f.Calm == 0 {
			o.To = forever // the quorum did not return
		}
		if last := len(all) - 1; last >= 0 && o.From <= all[last].To {
			all[last].To, all[last].even = max(all[last].To, o.To), all[last].even || o.even
		} else {
			all = append(all, o)
		}
	}
	return all
}

// sharedAdmissions returns, by key, the degraded admissions under on_lost: share.
func (h *History) sharedAdmissions() [][]oracle.Admission {
	all := make([][]oracle.Admission, h.Plan.Keys)
	for i := range h.Records {
		r := &h.Records[i]
		if r.Outcome != Allowed || r.Source != SourceDegraded {
			continue
		}
		for _, key := range h.keysOf(r) {
			if onLost := h.limitOf(int(key)).OnLost; onLost == "" || onLost == "share" {
				all[key] = append(all[key], oracle.Admission{Called: r.Called, Returned: r.Returned, Cost: int64(r.Cost - r.Refund)})
			}
		}
	}
	return all
}

// shareSlacks allows each of a key's shared admissions during o, if all shares together can have
// had those tokens: the refill of a bucket that starts empty, or the rest of a quota in an even
// split. Unused shares allow nothing.
func (j *checker) shareSlacks(o outage, key int, shared []oracle.Admission) (all []oracle.Slack) {
	if shared = within(shared, o.Span); len(shared) == 0 {
		return nil
	}
	l := j.limitOf(key)
	shares, spent := l.parsed, oracle.Admission{Called: o.From, Returned: o.From}
	switch {
	case shares.Tokens > 0:
		shares.Burst = max(shares.Burst, int64(len(j.Nodes))*l.Cost) // each share accumulates enough for one request
		spent.Cost = shares.Burst
	case o.even && l.ColdStart != "empty" && !l.isSliding(): // sliding limits have no shares
		spent.Cost = oracle.Cost(j.admitted[key], 0, o.From)
	default:
		return nil
	}
	if oracle.Worst(shares, slices.Insert(slices.Clone(shared), 0, spent)).Over(shares) > 0 {
		return nil
	}
	for _, a := range shared {
		all = append(all, oracle.Slack{From: a.Called, To: a.Returned, Tokens: a.Cost})
	}
	return all
}
