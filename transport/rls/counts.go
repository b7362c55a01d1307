package rls

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/internal/figures"
)

// A Count has one limit's hit counters. Hits are Envoy's term for a request's cost.
type Count = figures.Hits

// maxCounts bounds label cardinality, because clients choose names under detailed_metric.
const (
	maxCounts     = 10_000
	overflowLabel = "other"
)

type counts struct {
	all  sync.Map // from names to *count
	size atomic.Int64
}

type count struct{ allowed, over, shadowed atomic.Uint64 }

func (c *counts) countOf(name string) *count {
	if v, ok := c.all.Load(name); ok {
		return v.(*count)
	}
	if c.size.Load() >= maxCounts {
		name = overflowLabel
	}
	v, known := c.all.LoadOrStore(name, new(count))
	if !known {
		c.size.Add(1)
	}
	return v.(*count)
}

// add counts the hits of q after the decision.
func (c *counts) add(q *evaluation) {
	denied := q.denied()
	for i := range q.items {
		it := &q.items[i]
		switch {
		case it.kind == noLimit || it.isRefund:
		case it.over && (it.kind == hard || it.kind == quota && denied):
			c.countOf(it.metric).over.Add(max(it.hits, 1))
		case it.over:
			c.countOf(it.metric).shadowed.Add(max(it.hits, 1))
		case !denied:
			c.countOf(it.metric).allowed.Add(it.hits)
		}
	}
}

// Counts returns the hit counters, sorted by limit name.
func (s *Service) Counts() []Count {
	var all []Count
	s.counts.all.Range(func(name, v any) bool {
		c := v.(*count)
		all = append(all, Count{Rule: name.(string), Allowed: c.allowed.Load(), Over: c.over.Load(), Shadowed: c.shadowed.Load()})
		return true
	})
	slices.SortFunc(all, func(a, b Count) int { return cmp.Compare(a.Rule, b.Rule) })
	return all
}
