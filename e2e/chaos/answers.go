package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// overrun is the allowance for a client that notices its deadline late.
const overrun = 100 * time.Millisecond

// answerPromises returns the promises about answers: that there were any, that they were in time, and that they were
// not degraded for longer than promised.
func (j *judge) answerPromises(faults []FaultReport) []Promise {
	lines := []Promise{j.answeredPromise(), j.deadlinePromise()}
	if p, ok := j.unnoticedPromise(faults); ok {
		lines = append(lines, p)
	}
	if j.isService {
		lines = append(lines, sharingPromise(faults))
	}
	for i, f := range j.Faults {
		lines = append(lines, j.recoveryPromises(i, faults[i])...)
		if p, ok := j.otherSidePromise(f); ok && !j.isOverlapped(i) {
			lines = append(lines, p)
		}
	}
	return append(lines, j.standingPromise())
}

// A breakage is a time in which a node could not answer because of a fault.
type breakage struct {
	node     string
	from, to time.Duration
}

// breakages returns the breakages of all nodes.
func (h *History) breakages() []breakage {
	var all []breakage
	for _, f := range h.Faults {
		if f.Kind == KillAll {
			for _, node := range h.Nodes {
				all = append(all, breakage{node, f.Began, f.Down + f.Late})
			}
		} else if isKill(f.Kind) || f.Kind == Pause {
			all = append(all, breakage{f.Node, f.Began, max(f.Down, f.Over) + f.Late})
		}
	}
	return all
}

// isExcused reports whether r could not get an answer because the node that it was sent to was broken at that time.
func (h *History) isExcused(r Record, all []breakage) bool {
	return slices.ContainsFunc(all, func(b breakage) bool {
		return b.node == h.Nodes[r.Asked] && r.Called <= b.to && r.Returned >= b.from
	})
}

// gaveUpFirst reports whether the client of the failed request r gave up while its node was right to wait for a holder. That
// happens only over HTTP, where a node does not learn the deadline.
func (h *History) gaveUpFirst(r *Record) bool {
	q := h.requestOf(r)
	return r.Client%2 == 1 && r.Returned-r.Called >= h.Plan.Timeout && h.Plan.Timeout <= nodeWait+fenceWait && h.ranOutOfTime(&q)
}

// lastWait returns for how long after f requests had to wait for more than PeerWait. It considers the requests that began
// within the given time after f, at nodes that f did not affect.
func (h *History) lastWait(f Fault, within time.Duration) (last time.Duration) {
	for _, r := range h.between(f.Began, f.Down+within) {
		node := h.Nodes[r.Asked]
		if r.Outcome != Failed && node != f.Node && !slices.Contains(f.Side, node) && h.limitOf(int(r.Key)).parsed.Queue == 0 &&
			r.Returned-r.Called > h.Plan.PeerWait {
			last = max(last, r.Returned-h.Plan.PeerWait-f.Down)
		}
	}
	return last
}

// addWait adds to p, a promise of full answers within the given time after f, how long requests had to wait.
func (h *History) addWait(p *Promise, f Fault, within time.Duration) {
	if last := h.lastWait(f, within); last > 0 {
		p.Seen += ", requests were delayed for " + brief(last)
		p.Kept = p.Kept && last <= within+f.Late
	}
}

// answeredPromise returns the promise that every request gets an answer.
func (j *judge) answeredPromise() Promise {
	broken, excused, impatient := 0, 0, 0
	var first Record
	all := j.breakages()
	for _, r := range j.Records {
		if r.Outcome != Failed {
			continue
		}
		if j.isExcused(r, all) {
			excused++
			continue
		}
		if j.gaveUpFirst(&r) {
			impatient++
			continue
		}
		if broken == 0 {
			first = r
		}
		broken++
	}
	p := Promise{Number: 10, Name: "every request is answered", Bound: "0 failed", Kept: broken == 0}
	p.Seen = fmt.Sprintf("%d failed of %d", broken, len(j.Records))
	if broken > 0 {
		p.Window = "at " + brief(first.Called)
		for _, f := range j.Failures {
			if node := j.Nodes[first.Asked]; f.Called == first.Called && f.Node == node {
				p.Seen += fmt.Sprintf(", the first at %s: %s", node, f.Error)
				break
			}
		}
	}
	if excused > 0 {
		p.Seen += fmt.Sprintf(", and %d at nodes that were killed or frozen", excused)
	}
	if impatient > 0 {
		p.Seen += fmt.Sprintf(", and %d whose client did not wait for an unresponsive holder", impatient)
	}
	return p
}

// deadlinePromise returns the promise that answers come before their deadline.
func (j *judge) deadlinePromise() Promise {
	var longest Record
	all := j.breakages()
	for _, r := range j.Records {
		if r.Returned-r.Called > longest.Returned-longest.Called && !j.isExcused(r, all) && j.limitOf(int(r.Key)).parsed.Queue == 0 {
			longest = r
		}
	}
	took := longest.Returned - longest.Called
	return Promise{
		Number: 10, Name: inTime, Bound: "at most " + brief(j.Plan.Timeout), Kept: took <= j.Plan.Timeout+overrun+j.Late,
		Seen: "slowest response " + brief(took), Key: keyName(int(longest.Key)), Window: "at " + brief(longest.Called),
	}
}

// unnoticedPromise returns the promise that clients do not notice joins, leaves, rolling restarts and deployments. It
// ignores any of these that overlaps with another fault. It also ignores answers from times when the host of this virtual machine withheld
// processors. In both cases a bad answer may have another cause.
func (j *judge) unnoticedPromise(faults []FaultReport) (p Promise, ok bool) {
	p = Promise{Number: 2, Name: "nobody notices", Bound: "0 failed, 0 degraded", Kept: true}
	failed, degraded, withheld := 0, 0, 0
	for i, f := range j.Faults {
		if !isGraceful(f.Kind) || j.isOverlapped(i) {
			continue
		}
		ok = true
		failed += faults[i].Failed
		withheld += faults[i].withheld
		degraded += faults[i].Degraded - faults[i].withheld
		if p.Window == "" && faults[i].Failed+faults[i].Degraded-faults[i].withheld > 0 {
			p.Window = "after " + f.label()
		}
	}
	p.Seen = fmt.Sprintf("%d failed, %d degraded", failed, degraded)
	if withheld > 0 {
		p.Seen += fmt.Sprintf(", and %d during CPU steal", withheld)
	}
	p.Kept = failed+degraded == 0
	return p, ok
}

// sharingPromise returns the promise that a service degrades no response without a fault. Replicas that fail open and never
// reach each other would otherwise pass, because their admissions are all degraded.
func sharingPromise(faults []FaultReport) Promise {
	degraded := 0
	for i := range faults {
		if faults[i].Kind == Slow {
			degraded += faults[i].Degraded - faults[i].withheld
		}
	}
	return Promise{Name: "contact between replicas", Bound: "0 degraded", Seen: fmt.Sprintf("%d degraded without a fault", degraded), Kept: degraded == 0}
}

// isOverlapped reports whether fault i overlaps with a fault that clients may notice, or with the time shortly after
// one.
func (h *History) isOverlapped(i int) bool {
	f := h.Faults[i]
	for k, o := range h.Faults {
		if k == i || isGraceful(o.Kind) {
			continue
		}
		until := o.Calm + afterglow
		if o.Calm == 0 {
			until = 1 << 62
		}
		if o.Began <= max(f.Over, f.Calm) && until >= f.Began {
			return true
		}
	}
	return false
}

// recoveryPromises returns the promises about recovery from fault i: how soon degraded answers and waits ended after a kill, or how
// soon the nodes agreed after a cut was healed.
func (j *judge) recoveryPromises(i int, r FaultReport) []Promise {
	f := j.Faults[i]
	after := f.label()
	if isKill(f.Kind) {
		if f.Kind == KillAll || j.hasCompany(f) {
			return nil // there is no promise for the case that other nodes are gone too
		}
		took, wait := r.degradedUntil, crashFailover
		if j.hasFixedQuorum(f.Began) {
			if j.lacksMajority("", j.spanOf(f)) {
				return nil
			}
			wait = failoverWait
		}
		p := Promise{Number: 3, Name: failsOver, Bound: "within " + brief(wait), Kept: took <= wait+f.Late, Seen: "no degraded responses", Window: after}
		if r.Degraded > 0 {
			p.Seen = fmt.Sprintf("%d degraded, the last after %s", r.Degraded, brief(took))
		}
		if !j.isOverlapped(i) {
			j.addWait(&p, f, wait)
		}
		return []Promise{p}
	}
	if !f.isCut() || f.Over >= j.Took {
		return nil // the cut was not healed before the end of the run
	}
	wait := j.healWaitOf(f)
	p := Promise{Number: 5, Name: converges, Bound: "within " + brief(wait), Kept: f.Calm-f.Over <= wait+f.Late, Seen: "converged after " + brief(f.Calm-f.Over), Window: after}
	if f.Calm == 0 {
		left := j.Took - f.Over
		p.Kept, p.Seen = left < wait, fmt.Sprintf("not converged after %s, when the run ended", brief(left))
	}
	return []Promise{p}
}

// hasCompany reports whether a kill from Step.Kills began within doubleLoss of f.
func (j *judge) hasCompany(f Fault) bool {
	return slices.ContainsFunc(j.Faults, func(o Fault) bool { return o.Beside && (f.Began-o.Began).Abs() < doubleLoss })
}

// otherSidePromise returns the promise about the larger side of a cut: how long its answers were degraded or late. ok is
// false if there was no smaller side, or if the cut ended before the promised time was over.
func (j *judge) otherSidePromise(f Fault) (p Promise, ok bool) {
	wait := either(len(f.Side) == 1, hostFailover, j.Plan.Detection)
	if f.Side == nil || f.Over-f.Down <= wait {
		return Promise{}, false
	}
	degraded, last := 0, time.Duration(0)
	for _, r := range j.between(f.Down, f.Over) {
		if r.Outcome != Failed && r.Source == SourceDegraded && !slices.Contains(f.Side, j.Nodes[r.Asked]) {
			degraded, last = degraded+1, r.Called-f.Down
		}
	}
	p = Promise{
		Number: 3, Name: quorumFailsOver, Bound: "within " + brief(wait), Kept: last <= wait+f.Late,
		Seen: "no degraded responses", Window: f.label(),
	}
	if degraded > 0 {
		p.Seen = fmt.Sprintf("%d degraded, the last sent after %s", degraded, brief(last))
	}
	j.addWait(&p, f, wait)
	return p, true
}

// standingPromise returns the promise that no node ends by itself.
func (j *judge) standingPromise() Promise {
	p := Promise{Name: "nodes stay up and come back", Bound: "0 exits", Kept: len(j.Fallen) == 0, Seen: "0"}
	if len(j.Fallen) > 0 {
		first, _, _ := strings.Cut(j.Fallen[0], "\n") // the verdict's notes have the rest
		p.Seen = fmt.Sprintf("%d: %s", len(j.Fallen), first)
	}
	return p
}
