package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A simBudget is a sync quota. These invariants hold under all faults:
//
//   - No holder counts more than was charged, and none charges a confirmed request ID again.
//   - A holder that admits a request counts all confirmed spend. It may lack what precedes a cold
//     start only while it has the mark, if the lost copies' process has ended, and with the cold start Full.
//   - A split brain loses only what was spent within branchWait of its start.
//   - Finally, no spend is unknown unless a disk is missing, "keys stay unknown because they were lost twice",
//     or "a node stalls, and a quorum of the others exits before it hears from them again".
type simBudget struct {
	name      string
	part      ring.Partition
	start     bucket.ColdStart
	charged   int64 // by any holder
	confirmed int64 // to clients
	atRisk    int64 // the part of confirmed that precedes a cold start
	resets    int   // that have begun

	// Holders that see no need to branch may share a branch, of which a merge keeps the higher spend.
	early int64 // the part of confirmed that they charged within branchWait of a firewall's start
	late  int64 // what they charged later in a split brain, which confirmed omits
}

// A simSpend is a request for a budget.
type simSpend struct {
	budget      *simBudget
	id          string // or ""
	cost        int64
	isConfirmed bool
	isUnsummed  bool // its holder may share a branch with the other side: "before it counts separately"
	losses      int  // of the partition, at the last charge
}

// budgetSize is never exhausted, so every request tests the count.
const budgetSize = 1 << 30

func (s *sim) hasOnlyBudgets() bool { return s.overlap.budgetsOnly || s.kind == slowNodes }

func (s *sim) startSpending() {
	if s.kind == blackouts { // snapshots keep no sync guarantee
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

// spendLoop charges a budget at every self-declared holder. Some requests are retried with their ID.
func (s *sim) spendLoop() {
	x := simSpend{budget: pick(s, s.budgets), cost: 1 + s.rng.Int64N(100)}
	for _, n := range s.alive {
		s.spend(n, new(x))
	}
	if s.overlap.hasResets && s.rng.IntN(4) == 0 {
		s.resetBudget(pick(s, s.budgets))
	}
	if !s.overlap.hasResets && s.rng.IntN(2) == 0 {
		s.ids++
		x.id = fmt.Sprint("spend ", s.ids)
		s.retrySpend(&x, 1+s.rng.IntN(3))
	}
	if !s.isLoadOver {
		s.after(s.randomTime(50*time.Millisecond), s.spendLoop)
	}
}

// retrySpend repeats a request, whether or not it was confirmed.
func (s *sim) retrySpend(x *simSpend, tries int) {
	if ids := s.holdersOf(x.budget.part); len(ids) > 0 {
		s.spend(s.nodes[pick(s, ids)], x)
	}
	if tries > 1 {
		s.after(s.randomTime(4*time.Second), func() { s.retrySpend(x, tries-1) })
	}
}

func (b *simBudget) request(cost int64, id string) *bucket.Request {
	return &bucket.Request{Key: b.name, Limit: bucket.Limit{Burst: budgetSize}, Cost: cost, ID: id, Durability: bucket.Sync, ColdStart: b.start}
}

func (s *sim) countAt(n *simNode, b *simBudget) (spent int64) {
	d, _ := n.store.Take(s.clock(n), int(b.part), b.request(0, "")) // after an error, n admits nothing
	return budgetSize - d.Remaining
}

func (s *sim) verifyCount(n *simNode, b *simBudget, spent int64) {
	least := b.confirmed + max(0, b.late-b.early)
	if _, isCold := n.store.Cold(int(b.part)); isCold && s.parts[b.part].hasLostCopies() && b.start == bucket.Full {
		least = b.confirmed - b.atRisk
	}
	switch {
	case spent > b.charged:
		s.fail("spend is doubled: %s counts %d of %s, partition %d, and %d were charged%s",
			n.id, spent, b.name, b.part, b.charged, s.describe(b.part))
	case spent < least && !s.isSplit(b.part) && (!s.overlap.budgetsOnly || s.isLoadOver):
		s.fail("spend is forgotten: %s counts %d of %s, partition %d, and %d were confirmed%s",
			n.id, spent, b.name, b.part, least, s.describe(b.part))
	}
}

// admits charges x, and verifies a rejection. Only a cold mark justifies one.
func (s *sim) admits(n *simNode, x *simSpend) bool {
	b := x.budget
	d, err := n.store.Take(s.clock(n), int(b.part), b.request(x.cost, x.id))
	_, isCold := n.store.Cold(int(b.part))
	if !d.Allowed && (!isCold || err == nil && b.start == bucket.Full) {
		s.fail("wrong refusal: %s rejects %s, partition %d: %+v, %v%s", n.id, b.name, b.part, d, err, s.describe(b.part))
	}
	return d.Allowed
}

func (s *sim) spend(n *simNode, x *simSpend) {
	b, part := x.budget, &s.parts[x.budget.part]
	if s.now < n.paused || !n.holds[b.part] || !n.core.Decides(s.clock(n)) {
		return
	}
	before := s.countAt(n, b)
	if !s.admits(n, x) {
		return
	}
	after := s.countAt(n, b)
	s.traceKey(b.part, b.name, "%s counts %d, and %d after %q", n.id, before, after, x.id)
	isSplit := s.isSplit(b.part)
	if after > before || x.id == "" {
		s.verifyCount(n, b, before)
		if x.isConfirmed && x.losses == part.losses && !isSplit && !s.overlap.budgetsOnly {
			s.fail("%s charges %s of %s, partition %d, again%s", n.id, x.id, b.name, b.part, s.describe(b.part))
		}
		b.charged += x.cost
		x.losses = part.losses
		x.isUnsummed = s.allowsSplitBrain() && !s.hasJournals && !n.core.minority.isActive
	}
	isEarly, resets := s.now < s.evidence.branchedBy, b.resets
	if x.isUnsummed && (isSplit || after == before) {
		if after > before && !isEarly {
			s.confirmLate(n, x)
		}
		return
	}
	mayBeLost := x.isUnsummed && isEarly
	s.replicateSync(n, b.part, b.name, x.id, func() {
		if x.isConfirmed || b.resets != resets {
			return
		}
		s.traceKey(b.part, b.name, "%s confirms %q for %d", n.id, x.id, x.cost)
		x.isConfirmed = true
		b.confirmed += x.cost
		if x.losses != part.losses {
			b.atRisk += x.cost
		}
		if mayBeLost {
			b.early += x.cost
		}
	})
}

// confirmLate confirms a charge that n made in a split brain, when it has had time to branch.
func (s *sim) confirmLate(n *simNode, x *simSpend) {
	b, resets := x.budget, x.budget.resets
	s.replicateSync(n, b.part, b.name, x.id, func() {
		if b.resets == resets {
			s.traceKey(b.part, b.name, "%s confirms %q for %d, without a branch", n.id, x.id, x.cost)
			b.late += x.cost
		}
	})
}

// startCold records a justified cold start of p.
func (s *sim) startCold(p ring.Partition) {
	for _, b := range s.budgets {
		if b.part == p {
			b.atRisk = b.confirmed
		}
	}
	for _, k := range s.keys {
		if k.part == p && k.startsEmpty() {
			k.checker.startEmpty(s.now)
		}
	}
}

// resetBudget resets b. Once confirmed, the old spend must not return.
func (s *sim) resetBudget(b *simBudget) {
	for _, id := range s.holdersOf(b.part) {
		n := s.nodes[id]
		spent := s.countAt(n, b)
		if _, isUnknown := n.store.Unknown(int(b.part)); isUnknown || n.store.Reset(int(b.part), b.name) != nil {
			continue
		}
		b.confirmed, b.atRisk, b.early, b.late = 0, 0, 0, 0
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
	lacksDisk := slices.ContainsFunc(s.started, func(n *simNode) bool {
		return n.disk != nil && !s.isMounted(n.disk) && (slices.Contains(s.crashed, n) || n.missedDeadline)
	})
	for _, b := range s.budgets {
		n, d := s.read(b.part, b.request(0, ""))
		if s.admits(n, &simSpend{budget: b, cost: 1}) {
			s.verifyCount(n, b, budgetSize-d.Remaining)
		}
		mayStayUnknown := lacksDisk || s.parts[b.part].wasOutlived || s.parts[b.part].losses >= 2
		if _, isUnknown := n.store.Unknown(int(b.part)); isUnknown && s.hasJournals && !mayStayUnknown {
			s.fail("spend is unknown: %s marks partition %d, although all disks are back%s", n.id, b.part, s.describe(b.part))
		}
	}
}
