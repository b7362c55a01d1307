package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A fault takes effect at Down and ends at Over, and the cluster has converged at Calm. Late is
// this machine's timer delay, which extends the time bounds. The Plan is the run's configuration.
// A fault's Side lists the minority or frozen (paused) nodes, and Beside marks a kill concurrent
// with another fault. Crashed lists unexpected node failures, and Asked is the node that received a
// request.
//
// Each check returns a Promise: a guarantee's Number in the manual, its Bound, the observed value
// (Seen), and whether it held (Kept).

// deadlineGrace allows for a client that notices its deadline late.
const deadlineGrace = 100 * time.Millisecond

// verifyResponses checks availability, latency and recovery. Each Promise is one guarantee's result.
func (j *checker) verifyResponses(faults []FaultReport) []Promise {
	lines := []Promise{j.verifyNoFailedRequests(), j.verifyDeadlines()}
	if p, ok := j.verifyGracefulChanges(faults); ok {
		lines = append(lines, p)
	}
	if j.isService {
		lines = append(lines, verifyReplicaContact(faults))
	}
	for i, f := range j.Faults {
		lines = append(lines, j.verifyRecovery(i, faults[i])...)
		if p, ok := j.verifyQuorumFailover(f); ok && !j.isOverlapped(i) {
			lines = append(lines, p)
		}
	}
	return append(lines, j.verifyNoExits())
}

// A downtime is a period in which a node was killed or frozen.
type downtime struct {
	node     string
	from, to time.Duration
}

func (h *History) downtimes() []downtime {
	var all []downtime
	for _, f := range h.Faults {
		if f.Kind == KillAll {
			for _, node := range h.Nodes {
				all = append(all, downtime{node, f.Began, f.Down + f.Late})
			}
		} else if isKill(f.Kind) || f.Kind == Pause {
			all = append(all, downtime{f.Node, f.Began, max(f.Down, f.Over) + f.Late})
		}
	}
	return all
}

func (h *History) wasNodeDown(r Record, all []downtime) bool {
	return slices.ContainsFunc(all, func(b downtime) bool {
		return b.node == h.Nodes[r.Asked] && r.Called <= b.to && r.Returned >= b.from
	})
}

// clientTimedOutFirst reports whether r failed while its node was correctly waiting for a holder.
// That happens only over HTTP, which does not propagate deadlines.
func (h *History) clientTimedOutFirst(r *Record) bool {
	q := h.requestOf(r)
	return r.Client%2 == 1 && r.Returned-r.Called >= h.Plan.Timeout && h.Plan.Timeout <= nodeWait+fenceWait && h.ranOutOfTime(&q)
}

// lastWait returns how long after f requests at unaffected nodes took more than PeerWait. It
// considers those that began within the given time.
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

// addWait adds request delays to p, a failover guarantee with the given bound.
func (h *History) addWait(p *Promise, f Fault, within time.Duration) {
	if last := h.lastWait(f, within); last > 0 {
		p.Seen += ", requests were delayed for " + formatDuration(last)
		p.Kept = p.Kept && last <= within+f.Late
	}
}

func (j *checker) verifyNoFailedRequests() Promise {
	broken, excused, timedOut := 0, 0, 0
	var first Record
	all := j.downtimes()
	for _, r := range j.Records {
		if r.Outcome != Failed {
			continue
		}
		if j.wasNodeDown(r, all) {
			excused++
			continue
		}
		if j.clientTimedOutFirst(&r) {
			timedOut++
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
		p.Window = "at " + formatDuration(first.Called)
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
	if timedOut > 0 {
		p.Seen += fmt.Sprintf(", and %d whose client did not wait for an unresponsive holder", timedOut)
	}
	return p
}

func (j *checker) verifyDeadlines() Promise {
	var longest Record
	all := j.downtimes()
	for _, r := range j.Records {
		if r.Returned-r.Called > longest.Returned-longest.Called && !j.wasNodeDown(r, all) && j.limitOf(int(r.Key)).parsed.Queue == 0 {
			longest = r
		}
	}
	took := longest.Returned - longest.Called
	return Promise{
		Number: 10, Name: guaranteeDeadline, Bound: "at most " + formatDuration(j.Plan.Timeout),
		Kept: took <= j.Plan.Timeout+deadlineGrace+j.Late,
		Seen: "slowest response " + formatDuration(took), Key: keyName(int(longest.Key)), Window: "at " + formatDuration(longest.Called),
	}
}

// verifyGracefulChanges checks that joins, leaves, rolling restarts and deployments are invisible
// to clients. It ignores overlaps with other faults and with CPU steal, which could explain a bad
// response.
func (j *checker) verifyGracefulChanges(faults []FaultReport) (p Promise, ok bool) {
	p = Promise{Number: 2, Name: "nobody notices", Bound: "0 failed, 0 degraded", Kept: true}
	failed, degraded, duringSteal := 0, 0, 0
	for i, f := range j.Faults {
		if !isGraceful(f.Kind) || j.isOverlapped(i) {
			continue
		}
		ok = true
		failed += faults[i].Failed
		duringSteal += faults[i].degradedDuringSteal
		degraded += faults[i].Degraded - faults[i].degradedDuringSteal
		if p.Window == "" && faults[i].Failed+faults[i].Degraded-faults[i].degradedDuringSteal > 0 {
			p.Window = "after " + f.label()
		}
	}
	p.Seen = fmt.Sprintf("%d failed, %d degraded", failed, degraded)
	if duringSteal > 0 {
		p.Seen += fmt.Sprintf(", and %d during CPU steal", duringSteal)
	}
	p.Kept = failed+degraded == 0
	return p, ok
}

// verifyReplicaContact checks that a service degrades no response without a fault. Isolated
// replicas that fail open would otherwise pass.
func verifyReplicaContact(faults []FaultReport) Promise {
	degraded := 0
	for i := range faults {
		if faults[i].Kind == Slow {
			degraded += faults[i].Degraded - faults[i].degradedDuringSteal
		}
	}
	return Promise{
		Name: "contact between replicas", Bound: "0 degraded",
		Seen: fmt.Sprintf("%d degraded without a fault", degraded), Kept: degraded == 0,
	}
}

// isOverlapped reports whether fault i overlaps a non-graceful fault or its cooldown.
func (h *History) isOverlapped(i int) bool {
	f := h.Faults[i]
	for k, o := range h.Faults {
		if k == i || isGraceful(o.Kind) {
			continue
		}
		until := o.Calm + cooldown
		if o.Calm == 0 {
			until = 1 << 62
		}
		if o.Began <= max(f.Over, f.Calm) && until >= f.Began {
			return true
		}
	}
	return false
}

// verifyRecovery checks the failover time after a kill, or the convergence time after a network partition.
func (j *checker) verifyRecovery(i int, r FaultReport) []Promise {
	f := j.Faults[i]
	after := f.label()
	if isKill(f.Kind) {
		if f.Kind == KillAll || j.hasConcurrentKill(f) {
			return nil // no bound applies to multiple failures
		}
		took, wait := r.degradedUntil, crashFailover
		if j.hasFixedQuorum(f.Began) {
			if j.lacksQuorum("", j.spanOf(f)) {
				return nil
			}
			wait = failoverWait
		}
		p := Promise{
			Number: 3, Name: guaranteeFailover, Bound: "within " + formatDuration(wait), Kept: took <= wait+f.Late,
			Seen: "no degraded responses", Window: after,
		}
		if r.Degraded > 0 {
			p.Seen = fmt.Sprintf("%d degraded, the last after %s", r.Degraded, formatDuration(took))
		}
		if !j.isOverlapped(i) {
			j.addWait(&p, f, wait)
		}
		return []Promise{p}
	}
	if !f.isNetworkFault() || f.Over >= j.Took {
		return nil // the network never healed
	}
	wait := j.healWaitOf(f)
	p := Promise{
		Number: 5, Name: guaranteeConvergence, Bound: "within " + formatDuration(wait),
		Kept: f.Calm-f.Over <= wait+f.Late, Seen: "converged after " + formatDuration(f.Calm-f.Over), Window: after,
	}
	if f.Calm == 0 {
		left := j.Took - f.Over
		p.Kept, p.Seen = left < wait, fmt.Sprintf("not converged after %s, when the run ended", formatDuration(left))
	}
	return []Promise{p}
}

// hasConcurrentKill reports whether a kill from Step.Kills began within doubleLossWindow of f.
func (j *checker) hasConcurrentKill(f Fault) bool {
	return slices.ContainsFunc(j.Faults, func(o Fault) bool { return o.Beside && (f.Began-o.Began).Abs() < doubleLossWindow })
}

// verifyQuorumFailover checks how long the larger side of a network partition was degraded or slow.
// ok is false if there was no smaller side, or if f ended within the bound.
func (j *checker) verifyQuorumFailover(f Fault) (p Promise, ok bool) {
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
		Number: 3, Name: guaranteeQuorumFailover, Bound: "within " + formatDuration(wait), Kept: last <= wait+f.Late,
		Seen: "no degraded responses", Window: f.label(),
	}
	if degraded > 0 {
		p.Seen = fmt.Sprintf("%d degraded, the last sent after %s", degraded, formatDuration(last))
	}
	j.addWait(&p, f, wait)
	return p, true
}

func (j *checker) verifyNoExits() Promise {
	p := Promise{Name: "nodes stay up and come back", Bound: "0 exits", Kept: len(j.Crashed) == 0, Seen: "0"}
	if len(j.Crashed) > 0 {
		first, _, _ := strings.Cut(j.Crashed[0], "\n") // the verdict's notes have the rest
		p.Seen = fmt.Sprintf("%d: %s", len(j.Crashed), first)
	}
	return p
}
