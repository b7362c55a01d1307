package core

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/ring"
)

// This file has the excuses: all that the checkers accept although one ideal bucket would not do it.
// Each applies to the keys of one partition, and follows from a sentence of docs/background/promises.md.
// The slow bucket also loses "the refill of that network delay" at each change of holder, and "at most
// one second of refill" for leases: see loseTokens.

type excuse int

const (
	unreplicated excuse = iota
	lostCopies
	splitBrain
	undoneRefund
	touchedKey
	randomLoss
	excuses
)

// String says what e covers, and cites the guarantees.
func (e excuse) String() string {
	return [...]string{
		unreplicated: `async changes may be lost: "With async it is what the heir had not received"`,
		lostCopies:   `takeovers may forget everything: "A key's holder and heir crash"; "A cold start, if a key's holder and heir are both silent"`,
		splitBrain:   `changes happen in a split brain: "Both sides of a network partition can also decide"`,
		undoneRefund: `denials rely on a refund that a failover may have undone: "If the node returns, each key keeps the higher usage"`,
		touchedKey:   `requests time out after a fault of their nodes: "deadlines that expire while the holder is unresponsive"`,
		randomLoss:   `requests time out while the network loses messages at random, when no time bound applies`,
	}[e]
}

// excuseCounts has how many cases each excuse covered, and how many it could apply to.
type excuseCounts [excuses]struct{ excused, all int }

func (c *excuseCounts) count(e excuse, isExcused bool) bool {
	c[e].all++
	if isExcused {
		c[e].excused++
	}
	return isExcused
}

func (c *excuseCounts) add(other *excuseCounts) {
	for e := range c {
		c[e].excused += other[e].excused
		c[e].all += other[e].all
	}
}

func (c *excuseCounts) String() string {
	var b strings.Builder
	for e, n := range c {
		fmt.Fprintf(&b, "\n%5.1f%% of %8d %v", 100*float64(n.excused)/float64(max(n.all, 1)), n.all, excuse(e))
	}
	return b.String()
}

const forever = time.Duration(math.MaxInt64)

// setFault records whether a fault is in progress. until is forever during one, and otherwise the
// end of the last, or 0.
func (s *sim) setFault(until *time.Duration, isFaulty bool) {
	switch {
	case isFaulty == (*until == forever):
		return
	case isFaulty:
		*until = forever
	default:
		*until = s.now
	}
	s.lastFaultChange = s.now
}

// updateLinkFaults records which nodes cannot reach each other, or have dropped each other from their views.
func (s *sim) updateLinkFaults() {
	for _, a := range s.alive {
		for _, b := range s.alive {
			m, isSeen := a.view[b.id]
			isParted := !s.isLinked(a.id, b.id) || a.met[b.id] == b.boot && (!isSeen || m.Gateway != b.gateway)
			if until := a.partedUntil[b]; isParted || until != 0 {
				s.setFault(&until, isParted)
				a.partedUntil[b] = until
			}
		}
	}
}

// recordInvolved notes the holder, heir and target of a partition that n holds or hands off.
func (s *sim) recordInvolved(n *simNode, p ring.Partition) {
	part, q := &s.parts[p], &n.core.parts[p]
	part.involvedAt[n] = s.now
	for _, m := range [...]*member{n.core.rings.targetOf(int(p)), q.outgoing().get().receiver, n.core.rings.heirOf(int(p)), q.replication.get().formerHeir} {
		if m != nil {
			part.involvedAt[s.nodes[m.id]] = s.now
		}
	}
}

// A vacancy is the last time in which a partition had no holder.
type vacancy struct{ from, until time.Duration }

// waitingSince returns when the vacancy began, if a request that was sent at sentAt had to wait for its end.
// A failover needs all views to agree, so a fault of any node can prolong a vacancy: see awaitHolder.
func (v vacancy) waitingSince(sentAt time.Duration) time.Duration {
	if sentAt > v.until {
		return sentAt
	}
	return min(sentAt, v.from)
}

// updateVacancy records that p has had no holder until now.
func (s *sim) updateVacancy(p ring.Partition) {
	part := &s.parts[p]
	part.vacancy = vacancy{part.involvedAt[part.holder], s.now}
}

// wasTouched reports whether n or a node of p has had a fault, or was still recovering from one, at
// any time since then.
func (s *sim) wasTouched(n *simNode, p ring.Partition, since time.Duration) bool {
	part, since := &s.parts[p], max(since-s.recoveryTime(), 1)
	nodes := slices.DeleteFunc(slices.Clone(s.started), func(o *simNode) bool {
		return o != n && o != part.holder && part.involvedAt[o] < since
	})
	return s.lackedQuorum(n, since) || slices.ContainsFunc(nodes, func(a *simNode) bool {
		return a.faultyUntil >= since || slices.ContainsFunc(nodes, func(b *simNode) bool { return a.partedUntil[b] >= since })
	})
}

// lackedQuorum reports whether n lacked a quorum at any time since then. A gateway needs to reach a
// node with one.
func (s *sim) lackedQuorum(n *simNode, since time.Duration) bool {
	if !n.gateway {
		return n.faultyUntil >= since
	}
	return n.paused >= since || !slices.ContainsFunc(s.voters(), func(o *simNode) bool {
		return s.reaches(n.id, o.id) && !s.lackedQuorum(o, since)
	})
}

func TestVacancyExcusesOnlyRequestsThatItDelays(t *testing.T) {
	v := vacancy{from: 3 * time.Second, until: 9 * time.Second}
	for sentAt, want := range map[int]int{2: 2, 8: 3, 10: 10} {
		if got := v.waitingSince(time.Duration(sentAt) * time.Second); got != time.Duration(want)*time.Second {
			t.Errorf("a request sent at %d s waits since %v, want %d s", sentAt, got, want)
		}
	}
}
