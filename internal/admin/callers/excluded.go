package callers

import (
	"maps"
	"slices"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy"
)

// A usage search omits limits whose conditions can never match the caller. Subjects are the callers
// with the searched ID. Roles are the key parts in which the searched name occurs, such as
// identity.org.

// variables are the condition variables known to be constant across a caller's requests.
type variables = map[string]any

func variablesOf(c *policy.Caller) variables {
	return variables{
		idPart: c.ID, orgPart: c.Org, keyparts.Tier: c.Tier, "identity.anonymous": c.Anonymous, "identity.attributes": c.Attributes,
	}
}

// excludedRules returns the rules whose conditions are false for every matching caller. roles comes
// from rolesIn.
func (n *usageSearch) excludedRules(roles map[string]bool) map[string]bool {
	excluded, callers := map[string]bool{}, n.possibleCallers(roles)
	if n.query.Tier != "" {
		for i := range callers {
			callers[i] = maps.Clone(callers[i])
			callers[i][keyparts.Tier] = n.query.Tier
		}
	}
	for _, in := range n.scope {
		excluded[in.rule.name()] = !slices.ContainsFunc(callers, func(known variables) bool { return !in.rule.excludes(known) })
	}
	return excluded
}

// possibleCallers returns the variables of each matching caller, at least one.
func (n *usageSearch) possibleCallers(roles map[string]bool) (all []variables) {
	for _, s := range n.subjects {
		if s.attrs != nil {
			all = append(all, s.known)
		}
	}
	if org := n.query.For[orgPart]; org != "" && len(all) == 0 {
		return n.membersOf(org)
	}
	for role := range roles {
		switch {
		case role == orgPart:
			all = append(all, n.membersOf(n.query.Name)...)
		case role != "" && !keyparts.IsID(role):
			all = append(all, variables{})
		}
	}
	if len(all) == 0 {
		return []variables{{}}
	}
	return all
}

// membersOf returns the variables of an organization's callers. They can be enumerated only if all
// callers use API keys.
func (v *clusterQuery) membersOf(org string) (all []variables) {
	if ids := &v.version.Policy.Identities; ids.JWT == nil && ids.Header == nil {
		for c := range v.keyOwners() {
			if c.Org == org {
				all = append(all, variablesOf(c))
			}
		}
	}
	if len(all) == 0 {
		return []variables{{orgPart: org, "identity.anonymous": false}}
	}
	return all
}

func (n *usageSearch) matchesQuery(r row) bool {
	return slices.ContainsFunc(n.scope, func(in selection) bool {
		return in.rule.name() == r.rule.name() && slices.ContainsFunc(n.named(in), func(s selection) bool { return s.has(r.rule, r.parts) })
	})
}

// noteExcluded adds a note for each excluded rule that still has rows.
func (n *usageSearch) noteExcluded(rows []row, excluded map[string]bool) {
	for _, in := range n.scope {
		if excluded[in.rule.name()] && hasRule(rows, in.rule) {
			n.notef("the condition of %s excludes this caller, so its requests are not charged there", in.rule.name())
		}
	}
}

func hasRule(rows []row, r rule) bool {
	return slices.ContainsFunc(rows, func(one row) bool { return one.rule.name() == r.name() })
}
