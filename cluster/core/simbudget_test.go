package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A simBudget is a quota with the Durability Sync in a cluster with journals. Its checker forgives no fault:
//
//   - No holder ever counts more spend than was charged.
//   - With the cold start Empty, a holder that admits a request counts all confirmed spend. So no token is sold twice.
//   - In the end the holder counts all confirmed spend, or reports it as unknown because a crashed node's disk has not returned.
type simBudget struct {
	name      string
	part      ring.Partition
	start     bucket.ColdStart
	charged   int64 // by any holder
	confirmed int64 // to clients
	resets    int   // that have begun
}

// budgetSize is more than clients spend, so that each request tests the count.
const budgetSize = 1 << 30

// startSpending gives each partition a budget for each cold start, and makes clients spend.
func (s *sim) startSpending() {
	if !s.hasJournals {
		return
	}
	for p := range ring.Partition(simPartitions) {
		for _, start := range []bucket.ColdStart{bucket.Full, bucket.Empty} {
			if start == bucket.Full || !s.overlap.budgetsOnly {
				s.budgets = append(s.budgets, &simBudget{name: fmt.Sprint("budget ", start), part: p, start: start})
			}
		}
	}
	s.spendOften()
}

// spendOften charges a budget at each node that believes that it is the holder.
func (s *sim) spendOften() {
	b := pick(s, s.budgets)
	for _, n := range s.alive {
		s.spend(n, b, 1+s.rng.Int64N(100))
	}
	if s.overlap.hasResets && s.rng.IntN(4) == 0 {
		s.resetBudget(pick(s, s.budgets))
	}
	if !s.book.over {
		s.after(s.randomTime(40*time.Millisecond), s.spendOften)
	}
}

// charge takes tokens of b at n, and returns what n had counted before.
func (s *sim) charge(n *simNode, b *simBudget, cost int64) (spent int64, isAllowed bool) {
	r := bucket.Request{Key: b.name, Limit: bucket.Limit{Burst: budgetSize}, Cost: cost, Durability: bucket.Sync, ColdStart: b.start}
	d, err := n.store.Take(s.clock(n), int(b.part), &r)
	if err != nil || d.Undecided {
		return 0, false
	}
	if spent = budgetSize - d.Remaining - cost; spent > b.charged {
		s.fail("spend is doubled: %s counts %d of %s, partition %d, and %d were charged%s", n.id, spent, b.name, b.part, b.charged, s.describe(b.part))
	}
	b.charged += cost
	return spent, true
}

func (s *sim) spend(n *simNode, b *simBudget, cost int64) {
	if s.now < n.paused || !n.holds[b.part] || !n.core.Decides(s.clock(n)) {
		return
	}
	spent, isAllowed := s.charge(n, b, cost)
	if !isAllowed {
		return
	}
	if spent < b.confirmed && b.start == bucket.Empty && !s.maySplit() {
		s.fail("sold twice: %s counts %d of %s, partition %d, and %d were confirmed%s", n.id, spent, b.name, b.part, b.confirmed, s.describe(b.part))
	}
	resets := b.resets
	s.replicateSync(n, b.part, b.name, "", func() {
		if b.resets == resets {
			b.confirmed += cost
		}
	})
}

// resetBudget resets b at its holder. Once that is confirmed, the spend that the holder had counted must
// not come back.
func (s *sim) resetBudget(b *simBudget) {
	for _, id := range s.holdersOf(b.part) {
		n := s.nodes[id]
		spent, _ := s.charge(n, b, 0)
		if _, isUnknown := n.store.Unknown(int(b.part)); isUnknown || n.store.Reset(int(b.part), b.name) != nil {
			continue
		}
		b.confirmed = 0
		b.resets++
		resets := b.resets
		s.enqueueSync(n, &simWaiter{SyncChange{Partition: b.part, Key: b.name, Lowers: true}, func() {
			if b.resets == resets {
				s.note("%s has reset %s, partition %d, from %d", n.id, b.name, b.part, spent)
				b.charged -= spent
			}
		}})
	}
}

// checkBudgets checks the spend after all faults.
func (s *sim) checkBudgets() {
	lacksDisk := slices.ContainsFunc(s.crashed, func(n *simNode) bool { return n.disk != nil && !s.isMounted(n.disk) })
	for _, b := range s.budgets {
		for _, id := range s.holdersOf(b.part) {
			n := s.nodes[id]
			_, isUnknown := n.store.Unknown(int(b.part))
			switch spent, _ := s.charge(n, b, 0); {
			case isUnknown && !lacksDisk:
				s.fail("spend is unknown: %s marks partition %d, although all disks are back%s", id, b.part, s.describe(b.part))
			case !isUnknown && spent < b.confirmed:
				s.fail("spend is forgotten: %s counts %d of %s, partition %d, and %d were confirmed%s", id, spent, b.name, b.part, b.confirmed, s.describe(b.part))
			}
		}
	}
}
