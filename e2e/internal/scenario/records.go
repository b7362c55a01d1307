package scenario

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/ring"
)

// MemoryBound is the rule that a node keeps no more records per key than its faults justify.
const MemoryBound Rule = "memory-bound"

// maxMergeRecords is from the manual: "A quota has at most eight".
const maxMergeRecords = 8

// A Footprint is the largest number of records per budget in any of a node's copies of a partition.
type Footprint struct {
	At        time.Duration
	Node      string
	Partition ring.Partition
	Records   int
}

// countRecords records each node's Footprint. It counts the records themselves, so it also finds
// those that the node's statistics omit. A record that belongs to a key has that key's limit.
func (r *runner) countRecords() {
	budgets := map[ring.Partition]int{}
	for i, request := range slices.Concat(r.load.classes...) {
		if request.Limit == budget() {
			budgets[r.samples[i].partition]++
		}
	}
	for _, p := range r.alive {
		largest := Footprint{At: r.now(), Node: p.name}
		p.inspector.Read(func(c clustertest.Core) {
			for part, keys := range budgets {
				for _, s := range []*store.Store{c.Store, c.Replicas} {
					records := filter(s.Export(c.Now, int(part)), func(st store.State) bool { return st.Limit == budget() })
					if perKey := (len(records) + keys - 1) / keys; perKey > largest.Records {
						largest.Partition, largest.Records = part, perKey
					}
				}
			}
		})
		r.history.Footprints = append(r.history.Footprints, largest)
	}
}

// budget is the limit of the load's quotas that never run out.
func budget() bucket.Limit { return bucket.Limit{Burst: 1_000_000} }

// checkFootprint verifies that a key has one record, besides the merge records that events justify.
func (c *checker) checkFootprint(f Footprint) {
	if bound := 1 + min(c.mergeRecords(f.At), maxMergeRecords); f.Records > bound {
		c.report(MemoryBound, f.At, "%s has %d records per key in partition %d, expected at most %d", f.Node, f.Records, f.Partition, bound)
	}
}

// mergeRecords returns how many a quota may have at the given time. Without state, survivors that
// lead drop theirs "once the missing nodes are back as new processes", just after the cluster has
// settled. Any other fault may leave one at the failover, and one at the next handoff. A leave looks
// like a fault to a holder that learns of the leaver's removal before its drain.
func (m *model) mergeRecords(at time.Duration) (count int) {
	for _, f := range filter(m.faults, func(f *fault) bool { return f.from <= at }) {
		switch {
		case f.verb != Kill || m.State || !f.isLed:
			count += 2
		case m.next(f.to, is(replicated)) >= at:
			count++
		}
	}
	return count + len(filter(m.Events, func(e Event) bool { return e.Verb == Stop && e.At <= at }))
}
