package callers

import (
	"slices"

	"github.com/noriahq/noria/bucket/keyparts"
)

// keepMembers filters rows by the query's organization, if any. If the limit's key lacks the
// organization, valid API keys determine membership.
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

// findMembers returns the key parts that identify the organization's rows.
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
