package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A simBudget is a sync quota. With journals, these invariants hold under all faults:
//
//   - No holder counts more than was charged.
//   - With the cold start Empty, a holder that admits a request counts all confirmed spend.
//   - Finally, the holder counts all confirmed spend, or reports it unknown while a disk is missing.
//
// Pauses, slow nodes and network partitions excuse nothing, even without journals. Unless a process
// was killed, a holder counts all confirmed spend whenever it admits a request, whatever the cold start.
type simBudget struct {
	name      string
	part      ring.Partition
	start     bucket.ColdStart
	charged   int64 // by any holder
	confirmed int64 // to clients
	resets    int   // that have begun
}

// budgetSize is never exhausted, so every request tests the count.
const budgetSize = 1 << 30

func (s *sim) hasOnlyBudgets() bool { return s.overlap.budgetsOnly || s.kind == slowNodes }

// isOnlySilent reports whether the scenario neither kills a process nor fakes its exit.
func (s *sim) isOnlySilent() bool {
	return slices.Contains([]scenario{pauses, networkSplits, oneWaySplits, flaps, slowNodes}, s.kind) && !s.slowness.hasCrashes
}

func (s *sim) startSpending() {
	if !s.hasJournals && !s.isOnlySilent() {
		return
	}
	for p := range ring.Partition(simPartitions) {
		for _, start := range []bucket.ColdStart{bucket.Full, bucket.Empty} {
			if start == bucket.Full || !s.overlap.budgetsOnly {
				s.budgets = append(s.budgets, &simBudget{name: fmt.Sprint("budget ", start), part: p, start: start})
			}
		}
	}
	s.spendLoop()
}

// spendLoop charges a budget at every self-declared holder.
func (s *sim) spendLoop() {
	b := pick(s, s.budgets)
	for _, n := range s.alive {
		s.spend(n, b, 1+s.rng.Int64N(100))
	}
	if s.overlap.hasResets && s.rng.IntN(4) == 0 {
		s.resetBudget(pick(s, s.budgets))
	}
	if !s.reservations.stopped {
		s.after(s.randomTime(40*time.Millisecond), s.spendLoop)
	}
}

// charge returns n's count before the charge.
func (s *sim) charge(n *simNode, b *simBudget, cost int64) (spent int64, isAllowed bool) {
	r := bucket.Request{Key: b.name, Limit: bucket.Limit{Burst: budgetSize}, Cost: cost, Durability: bucket.Sync, ColdStart: b.start}
	d, err := n.store.Take(s.clock(n), int(b.part), &r)
	if err != nil || d.Undecided {
		return 0, false
	}
	if spent = budgetSize - d.Remaining - cost; spent > b.charged && !s.discarded[b.part] {
		s.fail("spend is doubled: %s counts %d of %s, partition %d, and %d were charged%s",
			n.id, spent, b.name, b.part, b.charged, s.describe(b.part))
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
	if spent < b.confirmed && (b.start == bucket.Empty || s.isOnlySilent()) && !s.allowsSplitBrain() && !s.discarded[b.part] {
		s.fail("sold twice: %s counts %d of %s, partition %d, and %d were confirmed%s",
			n.id, spent, b.name, b.part, b.confirmed, s.describe(b.part))
	}
	resets := b.resets
	s.replicateSync(n, b.part, b.name, "", func() {
		if b.resets == resets {
			b.confirmed += cost
		}
	})
}

// resetBudget resets b. Once confirmed, the old spend must not return.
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
				s.trace("%s has reset %s, partition %d, from %d", n.id, b.name, b.part, spent)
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
			isUnknown = isUnknown && s.hasJournals // otherwise nobody is told
			switch spent, _ := s.charge(n, b, 0); {
			case s.discarded[b.part]:
			case isUnknown && !lacksDisk:
				s.fail("spend is unknown: %s marks partition %d, although all disks are back%s", id, b.part, s.describe(b.part))
			case !isUnknown && spent < b.confirmed:
				s.fail("spend is forgotten: %s counts %d of %s, partition %d, and %d were confirmed%s",
					id, spent, b.name, b.part, b.confirmed, s.describe(b.part))
			}
		}
	}
}
