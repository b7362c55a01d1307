package scenario

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file has the exceptions to the guarantees. Each quotes the manual or the design notes.

// A loss is spend that the cluster may forget.
type loss struct {
	spent   span // when it was admitted
	missing span // when responses may lack it
	isTotal bool // no copy is available, so cold_start applies
}

// isStrict reports whether r waits for silent copies, instead of starting cold.
func isStrict(r *bucket.Request) bool { return r.Durability == bucket.Sync || r.OnLost == bucket.Deny }

// losses returns what the faults may cost a key.
func (m *model) losses(r *bucket.Request) (all []loss) {
	for _, s := range m.splitBrains {
		all = append(all, loss{spent: span{0, s.to}, missing: s, isTotal: true})
	}
	for _, f := range m.faults {
		if f.isHolder && r.Durability != bucket.Sync {
			all = append(all, loss{spent: m.unreplicated(f), missing: span{f.from, forever}})
		}
	}
	for first, second := range m.doubleFaults {
		if l, ok := m.lossOfBoth(first, second, isStrict(r)); ok {
			all = append(all, l)
		}
	}
	return all
}

// doubleFaults yields the pairs of faults that may have hit both copies of a partition: "A second
// failure within that window can lose buckets." The last holder's fault pairs with itself.
func (m *model) doubleFaults(yield func(first, second *fault) bool) {
	faults := filter(m.faults, func(f *fault) bool { return f.isHolder })
	for i, f := range faults {
		open := filter(faults[:i], func(o *fault) bool { return f.from < o.repaired })
		if f.isLast && len(open) == 0 && !yield(f, f) {
			return
		}
		for _, first := range open {
			if first.node != f.node && !yield(first, f) {
				return
			}
		}
	}
}

// restoredAt returns when all temporary losses must have ended.
func (m *model) restoredAt() (at time.Duration) {
	for _, l := range m.losses(&bucket.Request{}) {
		if l.missing.to < forever {
			at = max(at, l.missing.to)
		}
	}
	return at
}

// unreplicated returns when a holder may have admitted requests that its heir lacks. "Usage that a
// crash loses with durability: async, plus the network delay: 20ms." A holder that is cut off
// "stops deciding after 1.25 s".
func (m *model) unreplicated(f *fault) span {
	s := span{f.from - asyncLag - m.transit(), f.from}
	if m.State {
		s.from -= journalLag - asyncLag
	}
	switch {
	case f.verb == Slow: // its changes are late for as long as that lasts
		s.to = f.to
	case !f.isFatal() && m.mayAwaitExtendedFence(f):
		s.to += maxFenceTime
	case !f.isFatal():
		s.to += fenceTime
	}
	return s
}

// lossOfBoth follows "A key's holder and heir fail": its spend is missing until either returns, and
// lost if neither can. A strict key waits for one that is only silent, so it misses nothing for a minute.
func (m *model) lossOfBoth(first, second *fault, isStrict bool) (l loss, ok bool) {
	returned := forever
	for _, f := range []*fault{first, second} {
		if !f.isFatal() || m.State && !f.isWiped {
			returned = min(returned, max(f.to, second.from))
		}
	}
	l = loss{spent: span{0, m.unreplicated(second).to}, missing: span{second.from, returned + healTime}, isTotal: true}
	if isStrict && (!first.isFatal() || !second.isFatal()) {
		l.missing.from += recoveryWait
	}
	return l, l.missing.from < l.missing.to
}

// awaitsSilentCopy reports whether c may wait for a copy: "While both copies are silent, limits with
// sync or on_lost: deny follow on_lost, for at most a minute".
func (m *model) awaitsSilentCopy(c *Call) bool {
	if !slices.ContainsFunc(c.Requests, func(r bucket.Request) bool { return isStrict(&r) }) {
		return false
	}
	isSilentDuring := func(s span) bool {
		return slices.ContainsFunc(m.faults, func(f *fault) bool {
			// A node that restarts from its files cannot know which of the absent holders have exited.
			return f.isHolder && (f.verb != Kill || m.State) && f.overlaps(s)
		})
	}
	for first, second := range m.doubleFaults {
		l, _ := m.lossOfBoth(first, second, false)
		s := span{l.missing.from, min(l.missing.to, second.repaired+recoveryWait)}
		if s.overlaps(c.span) && isSilentDuring(s) {
			return true
		}
	}
	return false
}

// mayBeCold reports whether cold_start: empty may have applied to r during s.
func (m *model) mayBeCold(r bucket.Request, s span) bool {
	return r.ColdStart == bucket.Empty && slices.ContainsFunc(m.losses(&r), func(l loss) bool {
		return l.isTotal && l.missing.overlaps(s)
	})
}

// lacksQuorum reports whether a node may have lacked a quorum during s: "without one, each limit's
// on_lost rule decides". An empty name matches any node.
func (m *model) lacksQuorum(node string, s span) bool {
	return slices.ContainsFunc(m.outages, func(o *outage) bool {
		return (node == "" || o.node == node) && o.extended(healTime).overlaps(s)
	})
}

// isDisturbed reports whether a node may have been unresponsive during s, and not yet replaced.
func (m *model) isDisturbed(s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool {
		hasReturned := !f.isFatal() && span{f.to, f.to + healTime}.overlaps(s)
		return hasReturned || span{f.from, f.repaired}.overlaps(s)
	}) || m.isSlow(s) || m.mayHaveDeadHeir(s)
}

// mayHaveDeadHeir reports whether a node was joining during s, while gossip may have listed a dead
// member. "A sync check also waits for a late heir".
func (m *model) mayHaveDeadHeir(s span) bool {
	return slices.ContainsFunc(m.Events, func(e Event) bool {
		return e.Verb == Start && span{e.At, m.recovered(e.At)}.overlaps(s) && m.next(e.At-detectionTime, is(Vanish)) <= e.At
	})
}

// awaitsGateway reports whether a gateway failed together with all holders. A new holder then
// "serves once every other gateway has reported to it or been declared dead".
func (m *model) awaitsGateway(s span) bool {
	open := filter(m.faults, func(f *fault) bool { return span{f.from, min(f.repaired, f.from+detectionTime)}.overlaps(s) })
	return slices.ContainsFunc(open, func(f *fault) bool { return f.isLast }) &&
		slices.ContainsFunc(open, func(f *fault) bool { return !f.isHolder })
}

func (m *model) isSlow(s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool { return f.verb == Slow && f.extended(healTime).overlaps(s) })
}

// mayBeUndecided reports whether c may be rejected without its holder. Guarantee 13 needs a quorum,
// and excludes "deadlines that expire while the holder is unresponsive". The default wait outlasts
// a failover.
func (m *model) mayBeUndecided(c *Call) bool {
	return m.lacksQuorum(c.Node, c.span) || m.awaitsGateway(c.span) || m.awaitsSilentCopy(c) ||
		slices.ContainsFunc(m.splitBrains, c.overlaps) ||
		c.Timeout > 0 && m.isDisturbed(c.span) || m.isSlow(c.span) || m.awaitsExtendedFence(c.span)
}

// mayExceed reports whether a share's admission may come on top of the limit: "during a network
// partition", if a holder is disconnected and "keeps deciding", or if the admitting node fails, since
// "the next holder skips nodes that do not respond".
func (m *model) mayExceed(c *Call) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool {
		return !f.isFatal() && f.extended(healTime).overlaps(c.span) ||
			f.node == c.Node && f.from >= c.from && f.from <= m.next(c.to, is(replicated))
	})
}

// mayAwaitExtendedFence reports whether f's failover may wait for a longer fence: "It shrinks again
// within 10 s", and only evidence of an exit, without state, ends the wait early.
func (m *model) mayAwaitExtendedFence(f *fault) bool {
	return f.verb != Slow && (f.verb != Kill || m.State) && slices.ContainsFunc(m.faults, func(slow *fault) bool {
		return slow.verb == Slow && slow.extended(fenceShrinkTime).overlaps(span{f.from, f.from})
	})
}

// awaitsExtendedFence reports whether such a failover is pending during s.
func (m *model) awaitsExtendedFence(s span) bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool { return span{f.from, f.repaired}.overlaps(s) && m.mayAwaitExtendedFence(f) })
}

// failoverBound returns the manual's bound for a single failure.
func (m *model) failoverBound(f *fault) (bound time.Duration, ok bool) {
	switch {
	case f.verb == Slow || f.verb == Stop || f.isLast || m.mayAwaitExtendedFence(f):
		return 0, false
	case f.verb != Kill:
		return hostFailover, true
	case m.State:
		return stateCrashFailover, true
	}
	return crashFailover, true
}

func is(verbs ...Verb) func(Event) bool {
	return func(e Event) bool { return slices.Contains(verbs, e.Verb) }
}

// hasReset reports whether the last holder ended without leaving files, so that "everything resets".
func (m *model) hasReset() bool {
	return slices.ContainsFunc(m.faults, func(f *fault) bool { return f.isLast && f.isFatal() && !m.State })
}

// recovered returns when the cluster was next stable, with all nodes in contact.
func (m *model) recovered(at time.Duration) time.Duration {
	for _, f := range m.faults {
		if !f.isFatal() && f.from <= at {
			at = max(at, f.to)
		}
	}
	return min(m.next(at+1, is(replicated)), at+maxWait)
}
