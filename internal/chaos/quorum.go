package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// This file verifies that nodes without a quorum stop deciding. Plan.State means that nodes have
// disks, and on_lost is a limit's rule for responding without the holder. Slack, or allowance, is
// the extra tokens that a fault permits. Each Promise is one guarantee's result.

// forgetAfter is the default of --forget-after without --state.
const forgetAfter = 10 * time.Minute

// SplitBrain counts the effects of network partitions in which both sides may decide: those that look like a crash to a
// cluster without Plan.State or with two nodes, and those that outlast --forget-after. They violate no guarantee.
type SplitBrain struct {
	Partitions int   `json:"partitions"`
	Requests   int   `json:"requests"` // requests that a side certainly admitted without a quorum, and not by on_lost
	Keys       int   `json:"keys"`     // keys that needed the allowance
	Tokens     int64 `json:"tokens"`   // the part of the allowance that their worst windows used
}

// hasFixedQuorum reports whether, at the given time, no evidence of a crash can shrink the quorum.
// That requires disks, and three holders at some earlier time.
func (h *History) hasFixedQuorum(at time.Duration) bool {
	return h.Plan.State && (h.Plan.Nodes > 2 || slices.ContainsFunc(h.Faults, func(f Fault) bool { return f.Began <= at && f.Holders > 2 }))
}

// isNetworkFault reports whether f is a network partition (Cut) or a flapping one.
func (f Fault) isNetworkFault() bool { return f.Kind == Cut || f.Kind == Flap }

// maySplitBrain reports whether both sides of f may decide.
func (h *History) maySplitBrain(f Fault) bool {
	if !f.isNetworkFault() || f.Partial || h.hasFixedQuorum(f.Began) {
		return false
	}
	return f.Rule.Reject && !f.Rule.PeerOnly || f.Kind == Cut && !h.Plan.State && f.Over-f.Began >= forgetAfter
}

// healWaitOf returns how long after the end of f a key may have two holders.
func (h *History) healWaitOf(f Fault) time.Duration {
	return either(h.maySplitBrain(f), mergeWait, healWait)
}

// holdersPerSide returns the number of holders on the smaller and on the larger side of f.
func (h *History) holdersPerSide(f Fault) (fewer, more int) {
	a, b := h.Plan.countHolders(f.Apart[0]), h.Plan.countHolders(f.Apart[1])
	return min(a, b), max(a, b)
}

// isEvenSplit reports whether f left exactly half of the holders on each side.
func (h *History) isEvenSplit(f Fault) bool {
	fewer, more := h.holdersPerSide(f)
	return f.Kind == Cut && !f.Partial && fewer == more
}

// missingVoters returns the killed holders that may still count toward the quorum size at some
// moment of the span, and the number of voters including them.
func (h *History) missingVoters(s oracle.Span) (missing []string, voters int) {
	voters = h.Plan.Nodes
	for _, f := range h.Faults {
		switch {
		case f.Began > s.To, h.Plan.isGateway(f.Node):
		case f.Kind == Kill && h.hasFixedQuorum(f.Began):
			missing = append(missing, f.Node)
		case f.Kind == Kill, f.Kind == Leave:
			voters--
		case f.Kind != Join, h.convergedAt(f)+f.Late >= s.From:
		case slices.Contains(missing, f.Node):
			i := slices.Index(missing, f.Node)
			missing = slices.Delete(missing, i, i+1)
		case len(missing) == 0:
			voters++
		case 2*len(missing) < voters: // only a quorum admits a replacement
			missing = missing[1:]
		}
	}
	return missing, voters
}

// An isolation is a time in which some nodes certainly had no quorum, and their fences and leases had expired.
type isolation struct {
	oracle.Span
	nodes []string
	cause Fault
}

// isolatedSides returns the isolations that network partitions caused. It skips a partition near
// another fault, which may have changed the voters or connected the sides.
func (h *History) isolatedSides() (all []isolation) {
	for i, f := range h.Faults {
		if f.Kind != Cut || f.Partial || !h.isOnlyFault(i) {
			continue
		}
		in := isolation{From: f.Down + failoverWait + f.Late, To: cmp.Or(f.Healing, f.Over), cause: f}
		for _, side := range f.Apart {
			if 2*h.Plan.countHolders(side) <= f.Holders {
				in.nodes = append(in.nodes, side...)
			}
		}
		all = append(all, in)
	}
	return all
}

// loneSurvivors returns the isolations in which kills left one holder of a cluster with a fixed quorum.
func (h *History) loneSurvivors() (all []isolation) {
	up := h.Plan.Nodes
	for i, f := range h.Faults {
		switch {
		case h.Plan.isGateway(f.Node):
		case f.Kind == Join:
			up++
		case f.Kind == Leave:
			up--
		case f.Kind == Kill:
			up--
			if up > 1 || !h.hasFixedQuorum(f.Began) {
				continue
			}
			in := isolation{From: f.Down + failoverWait + f.Late, To: h.Took, nodes: h.Nodes, cause: f}
			if next := slices.IndexFunc(h.Faults[i:], func(o Fault) bool { return o.Kind == Join }); next >= 0 {
				in.To = h.Faults[i+next].Began
			}
			all = append(all, in)
		}
	}
	return all
}

// isOnlyFault reports whether no other fault had effects during fault i or shortly before it.
func (h *History) isOnlyFault(i int) bool {
	f := h.Faults[i]
	for k, o := range h.Faults {
		if k != i && o.Kind != Slow && h.isDuring(o, oracle.Span{From: f.Began - cooldown, To: f.Over}) {
			return false
		}
	}
	return true
}

// decidedIn counts the requests that the isolated nodes admitted without marking them as degraded.
func (h *History) decidedIn(in isolation) (count int) {
	for _, r := range h.between(in.From, in.To) {
		if r.Outcome == Allowed && r.Source != SourceDegraded && r.Returned < in.To && slices.Contains(in.nodes, h.Nodes[r.Asked]) {
			count++
		}
	}
	return count
}

const guaranteeQuorum = "only a quorum decides"

// verifyQuorum returns a result for each isolation.
func (h *History) verifyQuorum() (lines []Promise) {
	for _, in := range append(h.isolatedSides(), h.loneSurvivors()...) {
		if in.From >= in.To || h.maySplitBrain(in.cause) {
			continue
		}
		count := h.decidedIn(in)
		lines = append(lines, Promise{
			Number: 4, Half: TooMuch, Name: guaranteeQuorum, Bound: "0 requests", Kept: count == 0,
			Seen: plural(count, "request") + " admitted without a quorum", Window: in.cause.label(),
		})
	}
	return lines
}

// splitBrainSlacks returns the tokens of a second bucket for each permitted split brain.
func (h *History) splitBrainSlacks(l Limit, admissions []oracle.Admission) (all []oracle.Slack) {
	for _, f := range h.Faults {
		if h.maySplitBrain(f) {
			span := h.spanOf(f)
			tokens := min(l.parsed.Burst+refill(l.parsed, span.To-span.From), admittedDuring(admissions, span))
			all = append(all, oracle.Slack{From: span.From, To: span.To, Tokens: tokens})
		}
	}
	return all
}

// countSplitBrain returns nil if no fault permits a split brain.
func (j *checker) countSplitBrain() *SplitBrain {
	var s SplitBrain
	for _, f := range j.Faults {
		if j.maySplitBrain(f) {
			s.Partitions++
		}
	}
	if s.Partitions == 0 {
		return nil
	}
	for _, in := range j.isolatedSides() {
		if j.maySplitBrain(in.cause) {
			s.Requests += j.decidedIn(in)
		}
	}
	for key, admissions := range j.admitted {
		limit := j.limitOf(key).parsed
		without, _ := oracle.WorstOf(limit, admissions, j.strict[key], nil)
		with, _ := oracle.WorstOf(limit, admissions, j.slack[key], nil)
		if used := without.Over(limit) - max(0, with.Over(limit)); used > 0 {
			s.Keys, s.Tokens = s.Keys+1, s.Tokens+used
		}
	}
	return &s
}

func (s *SplitBrain) summary() string {
	return fmt.Sprintf("split brain permitted in %s: %s admitted without a quorum, and %s for %s",
		plural(s.Partitions, "network partition"), plural(s.Requests, "request"), plural(int(s.Tokens), "extra token"),
		plural(s.Keys, "key"))
}
