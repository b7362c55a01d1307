package core

import (
	"iter"
	"math/bits"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Beats wait while the owner of a Core is in another step. A round can find thousands of orphans, and a message can release
// thousands of replicas. So a step copies or removes only some of their buckets, and the next Ticks do the rest.

// A step begins no further partition after it has copied or removed this many buckets. Either takes some 2 ms. A request for an
// orphan waits for about ten steps, on this node and on others, because each message of a takeover waits for the running step.
const (
	maxStepCopies   = 1 << 12
	maxStepRemovals = 1 << 14
)

// orphanSteps is how many Ticks the Core asks for in one Config.Tick while orphans wait, because no node decides on them.
const orphanSteps = 20

// A backlog is the state of the work that is spread over several steps.
type backlog struct {
	parts []partition

	touched   int          // buckets that were copied or removed in this step
	hasMerges bool         // the last Tick has left saved buckets of held partitions for the next one
	awaited   partitionSet // partitions for which requests have waited since the last view
}

// Await records that a request waits for this node to decide on p. If p is one of many partitions on which no node decides, it
// is fetched, started or handed over before the others. Await is safe for concurrent use, and does not block.
func (n *Core) Await(p ring.Partition) { n.backlog.awaited.add(int(p)) }

// moveAwaitedFirst moves to the front of a queue those partitions for which requests wait, and on which this node does not decide.
// If a node stops deciding while it leaves, all its partitions are like that, and their handoff may take many seconds.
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

// listAwaited returns partitions that m is about to send, and for which requests wait here. It returns no more than fit into the
// next message of m.
func (b *backlog) listAwaited(m *member) (places []Place) {
	for p := range b.awaited.below(len(b.parts)) {
		if q := &b.parts[p]; q.promisedBy == m && q.state != holding {
			if places = append(places, Place{Partition: ring.Partition(p)}); len(places) == maxMessageParcels {
				break
			}
		}
	}
	return places
}

// learnAwaited records the result of another node's listAwaited.
func (b *backlog) learnAwaited(places []Place) {
	for i := range places {
		if p := places[i].Partition; int(p) < len(b.parts) {
			b.awaited.add(int(p))
		}
	}
}

// importCopy merges all of p in one store into another. If that is full, the other buckets are still imported.
func (b *backlog) importCopy(now bucket.Instant, p int, from, to *bucket.Store) {
	if since, cold := from.Cold(p); cold {
		to.SetCold(p, since, true)
	}
	b.importBuckets(now, p, from, to)
}

// importBuckets is importCopy without the mark of a cold partition.
func (b *backlog) importBuckets(now bucket.Instant, p int, from, to *bucket.Store) {
	b.touched += from.Len(p)
	_ = to.Restore(now, p, from.Export(now, p), from.ExportReserved(now, p))
	_ = to.ImportIDs(now, p, from.ExportIDs(now, p))
}

// workOffBacklog does one step's share of the waiting work. Orphans come before the removal of dropped replicas.
func (n *Core) workOffBacklog(now bucket.Instant) {
	b := &n.backlog
	if len(n.claim.orphans) > 0 {
		n.startOrphans(now)
		return
	}
	b.touched = 0
	for p := 0; n.replicas.discarded > 0 && b.touched < maxStepRemovals; p++ {
		n.replicas.purge(p)
	}
}

// A partitionSet has a bit for each possible partition. It is safe for concurrent use.
type partitionSet [1 << 16 / 64]atomic.Uint64

func (s *partitionSet) has(p int) bool { return s[p/64].Load()&(1<<(p%64)) != 0 }

func (s *partitionSet) add(p int) {
	if !s.has(p) { // a write for each request would take the cache line from the other processors
		s[p/64].Or(1 << (p % 64))
	}
}

// below returns the partitions of s that are less than end, in ascending order.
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
