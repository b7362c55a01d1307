package objects

import (
	"context"
	"slices"
	"strconv"

	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// maxSightings is the number of sightings in one change, whose cells must fit into one call of the limiter.
const maxSightings = 12

// Read returns the usage that is due for r's sightings, in an answer to a request with the given path. isRead is false if the request
// has started work after all, so that r's parts count. After an error, the dues are those that were recorded before it.
func (b *Book) Read(ctx context.Context, o Owner, path string, r *llm.Result) (dues []Due, isRead bool, err error) {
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
	var claims []claim
	for i := range sightings {
		if c := o.claimOf(&sightings[i], segments, known); c.own != "" || c.parent != "" {
			claims = append(claims, c)
		}
	}
	if len(r.Parts) > 0 && !slices.ContainsFunc(claims, func(c claim) bool { return c.own != "" }) {
		return nil, false, nil
	}
	for some := range slices.Chunk(claims, maxSightings) {
		more, err := b.settleClaims(ctx, o, some)
		if err != nil {
			return dues, true, err
		}
		dues = append(dues, more...)
	}
	return dues, true, nil
}

// A claim is a sighting with the known objects that it concerns.
type claim struct {
	*llm.Sighting
	own    string // key of the object whose running total it is, or ""
	parent string // key of the object of which it is a part, or ""

	// class names the cells with the sum of the parent's parts. Parts that are read at different paths may overlap, as the turns and the
	// threads of a session do. So each class has a sum of its own, and the parent has used at least the largest.
	class string
}

// claimOf returns the claim of s at a path with the given segments.
func (o Owner) claimOf(s *llm.Sighting, segments []string, known map[string]int64) claim {
	c := claim{Sighting: s, class: childrenCells}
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

// settleClaims records claims, and returns what is due for them.
func (b *Book) settleClaims(ctx context.Context, o Owner, claims []claim) (dues []Due, err error) {
	ctx, end := b.begin(ctx)
	defer end()
	var keys, further []string
	for _, one := range claims {
		if one.own != "" {
			keys = append(keys, one.own)
		}
		if one.parent != "" {
			keys, further = append(keys, one.parent), appendCounts(further, one.parent+one.class)
		}
	}
	err = b.update(ctx, o.payer(), keys, further, func(c *fleetstate.Txn) error {
		var parts []string
		for _, one := range claims {
			if one.own == "" {
				parts = append(parts, one.partKey(c)+"input", one.partKey(c)+"output")
			}
		}
		if err := c.Load(ctx, parts); err != nil {
			return err
		}
		for _, one := range claims {
			dues = one.appendDues(dues, c)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(dues, func(d Due) bool { return d.Charge == usage.Counts{} && d.Estimate == usage.Counts{} }), nil
}

// partKey returns the beginning of the keys that record a part of a parent. A part without an ID is told apart by its place in the
// answer, and by the number of times that work on the parent was started.
func (one claim) partKey(c *fleetstate.Txn) string {
	if one.ID != "" {
		return fleetstate.Key(one.parent, one.class, one.ID)
	}
	return fleetstate.Key(one.parent, one.class, strconv.FormatInt(c.Get(one.parent+turnsCell), 10), strconv.Itoa(one.Step))
}

// appendDues records one in c, and appends what is due for it.
func (one claim) appendDues(dues []Due, c *fleetstate.Txn) []Due {
	var due Due
	if one.own != "" {
		due = record{c, one.own}.reach(&one.Counts, one.IsFinal)
	} else {
		key := one.partKey(c)
		seen := usage.Counts{usage.Input: c.Get(key + "input"), usage.Output: c.Get(key + "output")}
		due.Charge = Growth(&seen, &one.Counts)
		if seen != (usage.Counts{}) {
			clear(due.Charge[usage.Seconds:])
		}
		c.Raise(key+"input", max(one.Counts.InputTokens(), 1-min(one.Counts.OutputTokens(), 1))) // at least one cell shows that it was seen
		c.Raise(key+"output", one.Counts.OutputTokens())
	}
	due.Maker, due.Region = one.Model, one.Region
	if one.parent == "" {
		return append(dues, due)
	}
	parent := record{c, one.parent}
	sum := parent.add(one.class, &due.Charge)
	outer := parent.reach(&sum, one.own == "" && one.IsFinal && one.IsAlone)
	outer.Maker, outer.Region = one.Model, one.Region
	if one.own == "" {
		return append(dues, outer)
	}
	due.Charge, outer.Charge = outer.Charge, usage.Counts{}
	return append(dues, due, outer)
}
