package scenario

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/ring"
)

// A Placement is a sample of where a key's bucket is.
type Placement struct {
	At       time.Duration
	Holders  nodeSet // those that hold the partition and may decide; several only in a split brain
	Copies   nodeSet // the holders, and those with a copy from the current term
	Assigned nodeSet // its target and heir, in the view of any node that has a quorum
	Term     uint64  // the holder's

	IsReplicated bool          // a second copy counts all of the holder's spend
	IsCold       bool          // the holder has marked the partition as having lost buckets
	IsUnknown    bool          // and has not written them off
	ColdSince    time.Duration // later by the time that the mark has spent in transit
	Loss         store.Loss    // identifies the mark
}

// A keySample collects one key's Placement from all nodes.
type keySample struct {
	Placement
	key       string
	partition ring.Partition
	debt      int64
}

func partitionOf(key string) ring.Partition { return emptyTable().Partition(ring.Hash(key)) }

func emptyTable() *ring.Table {
	builder, _ := ring.NewBuilder(ring.Params{Partitions: partitions}) // the parameters are valid
	table, _ := builder.Table(nil)
	return table
}

// sample records the placement of every key.
func (r *runner) sample() {
	if !r.isLoaded {
		return
	}
	for i := range r.samples {
		s := &r.samples[i]
		*s = keySample{At: r.now(), key: s.key, partition: s.partition}
	}
	for _, p := range r.alive {
		r.sampleHolder(p)
	}
	for _, p := range r.alive {
		node := r.history.setOf(p.name)
		p.inspector.Read(func(c clustertest.Core) {
			for i := range r.samples {
				r.samples[i].addCopy(node, c)
			}
		})
	}
	for _, s := range r.samples {
		r.history.Placements[s.key] = append(r.history.Placements[s.key], s.Placement)
	}
}

func (r *runner) sampleHolder(p *process) {
	node, isDeciding := r.history.setOf(p.name), false
	p.inspector.Read(func(c clustertest.Core) {
		if isDeciding = c.IsDeciding(c.Now); !isDeciding {
			return
		}
		unknown := c.Store.UnknownPartitions()
		for i := range r.samples {
			s := &r.samples[i]
			part := int(s.partition)
			if !c.Store.Held(part) {
				continue
			}
			state, _ := c.Store.State(c.Now, part, s.key)
			s.Term = c.Term(s.partition)
			s.Holders, s.Copies, s.debt = s.Holders|node, s.Copies|node, state.Debt
			if since, isCold := c.Store.Cold(part); isCold {
				s.IsCold, s.IsUnknown = true, slices.Contains(unknown, part)
				s.ColdSince = s.At - c.Now.Sub(since)
				s.Loss, _ = c.Store.Unknown(part)
			}
		}
	})
	if !isDeciding {
		return
	}
	if view := p.inspector.ViewHash(); view != p.view || p.assigned == nil { // Locate is slow
		p.view, p.assigned = view, nil
		for _, s := range r.samples {
			place, _ := p.node.Locate(s.key) // zero before the node has joined
			p.assigned = append(p.assigned, r.history.setOf(string(place.Target))|r.history.setOf(string(place.Heir)))
		}
	}
	for i, nodes := range p.assigned {
		r.samples[i].Assigned |= nodes
	}
}

func (s *keySample) addCopy(node nodeSet, c clustertest.Core) {
	store := c.LastCopy(s.partition)
	if store == nil || c.Term(s.partition) < s.Term {
		return
	}
	state, _ := store.State(c.Now, int(s.partition), s.key)
	s.Copies |= node
	s.IsReplicated = s.IsReplicated || s.Holders != 0 && state.Debt >= s.debt
}
