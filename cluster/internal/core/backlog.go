package core

import (
	"iter"
	"math/bits"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A step is one call into the Core, such as a Tick or the handling of a message. A long step delays
// heartbeats. One step may find thousands of orphans (partitions without a holder) or released
// replicas, so it processes only some and leaves the rest to later Ticks.

// Per-step bucket limits, checked between partitions. Each takes about 2 ms. A request for an
// orphan waits about ten steps, because every failover message waits for one.
const (
	maxStepCopies   = 1 << 12
	maxStepRemovals = 1 << 14
)

// partitionOverhead is the fixed cost, in buckets, of merging a partition or of branching it
// (starting a separate count of its spend: see branch.go). Without it, one step would take
// thousands of nearly empty partitions.
const partitionOverhead = 8

// orphanSteps is the number of Ticks per Config.Tick while orphans wait.
const orphanSteps = 20

// A backlog tracks the work that a step has deferred, and which partitions to process first.
type backlog struct {
	parts []partition

	touched     int          // buckets copied or removed in this step
	hasMerges   bool         // the last Tick deferred merging buckets from disk
	hasBranches bool         // held partitions wait for branchHeld
	awaited     partitionSet // requested since the last view change
}

// Await records that a request is waiting for p, which gives p priority among unserved partitions.
// It is safe for concurrent use and does not block.
func (n *Core) Await(p ring.Partition) { n.backlog.awaited.add(int(p)) }

// moveAwaitedFirst prioritizes unserved partitions with waiting requests. A node that is fenced
// while draining may need many seconds for the whole queue.
func (b *backlog) moveAwaitedFirst(queue []int) {
	moved := 0
	for i, p := range queue {
		if b.awaited.has(p) && b.parts[p].state != holding {
			copy(queue[moved+1:], queue[moved:i])
			queue[moved] = p
			moved++
		}
	}
}

// listAwaited returns the awaited partitions that m is about to send, at most one message's worth.
func (b *backlog) listAwaited(m *member) (awaited []ring.Partition) {
	for p := range b.awaited.below(len(b.parts)) {
		if q := &b.parts[p]; q.claim().get().promisedBy == m && q.state != holding {
			awaited = append(awaited, ring.Partition(p))
		}
		if len(awaited) == maxMessageParcels {
			break
		}
	}
	return awaited
}

// learnAwaited records the result of another node's listAwaited.
func (b *backlog) learnAwaited(awaited []ring.Partition) {
	for _, p := range awaited {
		if int(p) < len(b.parts) {
			b.awaited.add(int(p))
		}
	}
}

func (n *Core) processBacklog(now bucket.Instant) {
	b := &n.backlog
	if len(n.claim.orphans) > 0 {
		n.startOrphans(now)
		return
	}
	n.branchHeld(now)
	if b.hasBranches {
		return
	}
	n.endForks(now)
	b.touched = 0
	for p := 0; n.replicas.discarded > 0 && b.touched < maxStepRemovals; p++ {
		n.replicas.purge(p)
	}
}

// A partitionSet is a bitmap that is safe for concurrent use.
type partitionSet [1 << 16 / 64]atomic.Uint64

func (s *partitionSet) has(p int) bool { return s[p/64].Load()&(1<<(p%64)) != 0 }

func (s *partitionSet) add(p int) {
	if !s.has(p) { // avoids cache line contention
		s[p/64].Or(1 << (p % 64))
	}
}

func (s *partitionSet) remove(p int) { s[p/64].And(^(uint64(1) << (p % 64))) }

// below yields the partitions less than end, in ascending order.
func (s *partitionSet) below(end int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range (end + 63) / 64 {
			for word := s[i].Load(); word != 0; word &= word - 1 {
				if p := i*64 + bits.TrailingZeros64(word); p >= end || !yield(p) {
					return
				}
			}
		}
	}
}

func (s *partitionSet) clear() {
	for i := range s {
		s[i].Store(0)
	}
}
