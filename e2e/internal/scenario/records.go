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

// checkFootprint verifies that a key has one record, and one more for each copy that may yet be merged.
func (c *checker) checkFootprint(f Footprint) {
	if bound := 1 + min(c.openBranches(f.At), maxMergeRecords); f.Records > bound {
		c.report(MemoryBound, f.At, "%s has %d records per key in partition %d, expected at most %d", f.Node, f.Records, f.Partition, bound)
	}
}

// openBranches returns how many diverging copies the faults until the given time can have left.
// Without state, survivors that lead drop their records "once the missing nodes are back as new
// processes". That takes a moment after the cluster has settled.
func (m *model) openBranches(at time.Duration) (count int) {
	for _, f := range m.faults {
		isOver := f.verb == Kill && !m.State && f.isLed && f.to < forever && m.next(f.to, is(replicated)) < at
		if f.from <= at && !isOver {
			count++
		}
	}
	return count
}
