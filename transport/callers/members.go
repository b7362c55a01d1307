package callers

import (
	"slices"

	"github.com/noriahq/noria/bucket/keyparts"
)

// keepMembers returns the rows that belong to the query's organization, or all rows if it has none. Under a limit whose key lacks
// the organization, these are the rows of callers with a valid API key in it.
func (r *reporter) keepMembers(rows []batchRow) []batchRow {
	if r.query.Org == "" {
		return rows
	}
	if r.members == nil {
		r.members = r.findMembers()
	}
	return slices.DeleteFunc(rows, func(k batchRow) bool {
		return !slices.ContainsFunc(k.parts, func(p keyparts.Part) bool { return r.members[p] })
	})
}

// findMembers returns the key parts that show that a row belongs to the query's organization.
func (r *reporter) findMembers() map[keyparts.Part]bool {
	wanted := map[keyparts.Part]bool{}
	add := func(name, value string) {
		if p, err := r.rule.partOf(name, value); err == nil {
			wanted[p] = true
		}
	}
	add(orgPart, r.query.Org)
	if len(wanted) == 0 {
		for c := range r.keyOwners() {
			if c.Org == r.query.Org {
				add(idPart, c.ID)
			}
		}
	}
	return wanted
}
