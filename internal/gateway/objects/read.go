package objects

import (
	"context"
	"slices"
	"strconv"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
)

// Polling a provider-side object, such as an agent session, returns the same usage many times.
// Cells, which are cluster-wide counters, record what was charged, so that only the increase is
// due.

// maxSightings keeps a transaction within one limiter call.
const maxSightings = 12

// Read returns the usage due for r's sightings (usage reports of stored objects). isRead is false
// if the request started work, so r's parts count. On error, dues has those already recorded.
func (b *Store) Read(ctx context.Context, o Owner, path string, r *llm.Result) (dues []Due, isRead bool, err error) {
	sightings := r.Sightings
	segments := llm.Segments(path)
	var keys []string
	for _, id := range segments {
		keys = append(keys, o.keyOf(id))
	}
	for i := range sightings {
		keys = append(keys, o.keyOf(sightings[i].ID))
	}
	first, end := b.begin(ctx)
	known, err := b.findKnown(first, keys)
	end()
	if err != nil {
		return nil, len(r.Parts) == 0, err
	}
	var matches []match
	for i := range sightings {
		if c := o.matchOf(&sightings[i], segments, known); c.own != "" || c.parent != "" {
			matches = append(matches, c)
		}
	}
	if len(r.Parts) > 0 && !slices.ContainsFunc(matches, func(c match) bool { return c.own != "" }) {
		return nil, false, nil
	}
	for some := range slices.Chunk(matches, maxSightings) {
		more, err := b.recordMatches(ctx, o, some)
		if err != nil {
			return dues, true, err
		}
		dues = append(dues, more...)
	}
	return dues, true, nil
}

// A match ties a sighting to known objects.
type match struct {
	*llm.Sighting
	own    string // key of the object whose running total it is, or ""
	parent string // key of the object of which it is a part, or ""

	// class names the counters that sum the parent's parts. Parts at different paths may overlap,
	// like a session's turns and threads, so each class is summed separately and the largest is a
	// lower bound.
	class string
}

func (o Owner) matchOf(s *llm.Sighting, segments []string, known map[string]int64) match {
	c := match{Sighting: s, class: childrenCells}
	var inPath []string // keys of the other known objects
	collection := ""
	for _, id := range segments {
		switch key := o.keyOf(id); {
		case id == s.ID:
		case known[key] > 0:
			inPath = append(inPath, key)
		case collection == "":
			collection = id
		}
	}
	switch own := o.keyOf(s.ID); {
	case s.ID != "" && known[own] > 0 && s.Step == 0:
		c.own = own
	case s.ID == "" && s.Step == 0 && len(inPath) > 0:
		c.own, inPath = inPath[0], inPath[1:]
	default:
		c.class = fleetstate.Key(collection)
		if s.ID != "" && known[own] > 0 { // a step that names its object, and has no ID of its own
			c.Sighting = &llm.Sighting{Model: s.Model, Region: s.Region, Counts: s.Counts, Step: s.Step}
			inPath = []string{own}
		}
	}
	if len(inPath) > 0 {
		c.parent = inPath[0]
	}
	return c
}

func (b *Store) recordMatches(ctx context.Context, o Owner, matches []match) (dues []Due, err error) {
	ctx, end := b.begin(ctx)
	defer end()
	var keys, further []string
	for _, one := range matches {
		if one.own != "" {
			keys = append(keys, one.own)
		}
		if one.parent != "" {
			keys, further = append(keys, one.parent), appendCounts(further, one.parent+one.class)
		}
	}
	err = b.update(ctx, o.quotaKey(), keys, further, func(c *fleetstate.Txn) error {
		var parts []string
		for _, one := range matches {
			if one.own == "" {
				parts = append(parts, one.partKey(c)+"input", one.partKey(c)+"output")
			}
		}
		if err := c.Load(ctx, parts); err != nil {
			return err
		}
		for _, one := range matches {
			dues = one.appendDues(dues, c)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(dues, func(d Due) bool { return d.Charge == money.Counts{} && d.Estimate == money.Counts{} }), nil
}

// partKey returns a part's key prefix. A part without an ID is identified by its position and the
// parent's start count.
func (one match) partKey(c *fleetstate.Txn) string {
	if one.ID != "" {
		return fleetstate.Key(one.parent, one.class, one.ID)
	}
	return fleetstate.Key(one.parent, one.class, strconv.FormatInt(c.Get(one.parent+turnsCell), 10), strconv.Itoa(one.Step))
}

func (one match) appendDues(dues []Due, c *fleetstate.Txn) []Due {
	var due Due
	if one.own != "" {
		due = record{c, one.own}.advanceTo(&one.Counts, one.IsFinal)
	} else {
		key := one.partKey(c)
		seen := money.Counts{money.Input: c.Get(key + "input"), money.Output: c.Get(key + "output")}
		due.Charge = Growth(&seen, &one.Counts)
		if seen != (money.Counts{}) {
			clear(due.Charge[money.Seconds:])
		}
		c.Raise(key+"input", max(one.Counts.InputTokens(), 1-min(one.Counts.OutputTokens(), 1))) // mark it as seen
		c.Raise(key+"output", one.Counts.OutputTokens())
	}
	due.ServedModel, due.Region = one.Model, one.Region
	if one.parent == "" {
		return append(dues, due)
	}
	parent := record{c, one.parent}
	sum := parent.add(one.class, &due.Charge)
	outer := parent.advanceTo(&sum, one.own == "" && one.IsFinal && one.IsAlone)
	outer.ServedModel, outer.Region = one.Model, one.Region
	if one.own == "" {
		return append(dues, outer)
	}
	due.Charge, outer.Charge = outer.Charge, money.Counts{}
	return append(dues, due, outer)
}
