package callers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
)

// A substitute replaces a key part that a request lacks: the caller's ID, or an anonymous caller's
// address. So either can select buckets of a limit whose key does not name it, but only those with
// a missing part. This file finds a caller's substitute, and explains selectors that match less
// than they seem to.

// substitute returns the part that replaces those that s lacks in r's keys.
func (s *subject) substitute(r rule) (_ keyparts.Part, ok bool) {
	name, value := idPartOf(s.who).Name, s.attrs[idPart]
	if value == "" {
		name, value = addressPart, s.attrs[addressPart]
	}
	p, err := r.partOf(name, value)
	return p, err == nil && isPolicyRule(r)
}

// lacks reports whether s is known to have no value for the named key part in any request.
func (s *subject) lacks(name string) bool {
	variable := name
	if strings.HasPrefix(name, attributesPart) {
		variable = "identity.attributes"
	}
	_, isKnown := s.known[variable]
	return isKnown && s.attrs[name] == ""
}

// replacedBy returns the key parts that the part called name could replace in the buckets of s.
// isSubstitute is false if s does not select by that part, or the key has it.
func (s selection) replacedBy(name string) (names []string, isSubstitute bool) {
	selects := func(name string) bool {
		return slices.ContainsFunc(s.parts, func(p keyparts.Part) bool {
			return strings.TrimSuffix(p.Name, hashSuffix) == name || name == idPart && isID(p)
		})
	}
	if !selects(name) || slices.Contains(s.rule.partNames(), name) {
		return nil, false
	}
	return slices.DeleteFunc(s.rule.partNames(), func(own string) bool { return selects(own) || !keyparts.FallsBack(own) }), true
}

// checkID rejects an ID that has no place in the keys of s.
func (s selection) checkID() error {
	if names, isSubstitute := s.replacedBy(idPart); isSubstitute && len(names) == 0 {
		return fmt.Errorf("the key of %s has a caller's ID only in place of a missing part, so no bucket has all of %s; omit the ID or another part",
			s.rule.name(), keyparts.Join(s.parts))
	}
	return nil
}

// idCaveat explains that the ID in s selects only requests that lack a key part. It returns "" if
// s has no such ID, or if that is true of all requests of callers, the subjects with that ID.
func (s selection) idCaveat(callers []*subject) string {
	if err := s.checkID(); err != nil {
		return err.Error()
	}
	names, isSubstitute := s.replacedBy(idPart)
	if !isSubstitute {
		return ""
	}
	i := slices.IndexFunc(callers, func(c *subject) bool { return !slices.ContainsFunc(names, c.lacks) })
	if i < 0 && len(callers) > 0 {
		return ""
	}
	value := "VALUE"
	if i >= 0 {
		value = cmp.Or(callers[i].attrs[names[0]], value)
	}
	return fmt.Sprintf("the ID selects only requests without %s, because the key of %s has no %s; for other requests, select %s",
		strings.Join(names, " or "), s.rule.name(), idPart, keyparts.Join([]keyparts.Part{{Name: names[0], Value: value}}))
}

// whyIDIsIdle returns the caveat of s if its ID belongs only to API keys that have all the parts
// that it could replace. Otherwise it returns "".
func (v *clusterQuery) whyIDIsIdle(s selection) string {
	names, isSubstitute := s.replacedBy(idPart)
	if !isSubstitute || v.version.Policy.Identities.SharedIDs {
		return ""
	}
	owners := v.ownersWithID(valueOf(s.parts, idPart))
	mayLack := func(c *subject) bool {
		return slices.ContainsFunc(names, func(name string) bool { return c.attrs[name] == "" })
	}
	if len(owners) == 0 || slices.ContainsFunc(owners, mayLack) {
		return ""
	}
	return s.idCaveat(owners)
}

// warnSubstitutes warns if a substitute in the selector of s may miss the callers that c means.
// Bulk changes do not query other members, so they know only the owners of API keys.
func (p *planner) warnSubstitutes(ctx context.Context, c *Change, r rule, s *step) {
	selected, v := selection{r, s.entry.Selector}, p.service.newClusterQuery()
	if _, isSubstitute := selected.replacedBy(idPart); isSubstitute {
		who := cmp.Or(c.For[idPart], c.For[namesakePart])
		callers := v.ownersWithID(who)
		if !p.isBulk {
			callers, _ = v.subjectsWithID(ctx, who) // after an error, fewer are known
		}
		callers = slices.DeleteFunc(callers, func(one *subject) bool { return one.who.Namesake != (c.For[namesakePart] != "") })
		if caveat := selected.idCaveat(callers); caveat != "" {
			s.warnings = append(s.warnings, caveat)
		}
	}
	// In place of identity.id, an address is expected to select anonymous callers.
	if names, isSubstitute := selected.replacedBy(addressPart); isSubstitute && !slices.Contains(names, idPart) {
		if _, hasIDs := r.partOf(idPart, ""); hasIDs == nil {
			s.warnings = append(s.warnings, fmt.Sprintf("the address selects only anonymous callers, because the key of %s has no %s; select others by %s",
				r.name(), addressPart, idPart))
		}
	}
}
