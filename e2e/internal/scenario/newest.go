package scenario

import (
	"math/bits"
	"slices"
	"time"
)

// FailedRelease is the rule that the crash of the newest processes loses nothing.
const FailedRelease Rule = "failed-release"

// checkFailedReleases verifies that no partition starts cold if only the newest wave has crashed, and
// the older holders that stay are a quorum. A mark is the only excuse for missing sync spend then, so
// checkSpend covers the rest.
func (c *checker) checkFailedReleases(k *keyHistory) {
	for _, mark := range k.marks {
		unstable := span{c.lastStable(mark.before.At), mark.seenAt}
		waveStart, ok := c.crashedWave(unstable)
		if !ok {
			continue
		}
		if older, newer := c.countHolders(waveStart, unstable); older > newer {
			c.reportKey(FailedRelease, k, mark.seenAt,
				"started cold, although only the newest %d holders failed, and %d older ones stayed", newer, older)
		}
	}
}

// lastStable returns the last time until at when each partition had its replica.
func (m *model) lastStable(at time.Duration) (stable time.Duration) {
	for _, e := range m.Events {
		if e.Verb == replicated && e.At <= at {
			stable = e.At
		}
	}
	return stable
}

// crashedWave returns when the oldest process that crashed during s had started. That process and
// all later ones are the wave. ok is false if none crashed, or if there were other faults.
func (m *model) crashedWave(s span) (start time.Duration, ok bool) {
	start = forever
	for _, f := range m.faults {
		switch {
		case !f.isFatal() && m.untilHealed(f.span).overlaps(s):
			return 0, false
		case !f.isFatal() || f.from > s.to || f.repaired <= s.from:
		case f.verb == Stop:
			return 0, false
		default:
			start = min(start, m.last(Start, f.node, f.from))
		}
	}
	return start, start < forever
}

// countHolders returns how many holders from before the wave stayed throughout s, and how many of
// the wave were holders at some time in s.
func (m *model) countHolders(waveStart time.Duration, s span) (older, newer int) {
	var wave, holders nodeSet
	for _, node := range m.Nodes {
		started, voted := m.last(Start, node, s.to), m.last(admitted, node, s.to)
		ends := func(e Event) bool { return e.Node == node && is(Stop, Kill, exited)(e) }
		switch ended := m.next(started, ends); {
		case started >= waveStart:
			wave |= m.setOf(node)
			if voted >= waveStart && ended >= s.from {
				holders |= m.setOf(node)
			}
		case started >= 0 && voted >= started && voted <= s.from && ended > s.to:
			older++
		}
	}
	for _, k := range m.keys { // a node is on the ring before it votes
		for _, p := range k.during(s) {
			holders |= p.Assigned
		}
	}
	return older, bits.OnesCount64(uint64(wave & holders))
}

// last returns the time of a node's last such event until at, or -1.
func (m *model) last(v Verb, node string, at time.Duration) time.Duration {
	for _, e := range slices.Backward(m.Events) {
		if e.Verb == v && e.Node == node && e.At <= at {
			return e.At
		}
	}
	return -1
}
