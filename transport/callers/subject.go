package callers

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/transport/internal/apikey"
)

// Names of parts, as policy.Limit.AppendParts returns them.
const (
	idPart         = "identity.id"
	namesakePart   = "identity.namesake"
	orgPart        = "identity.org"
	addressPart    = "client.ip"
	attributesPart = "identity.attributes." // the name of an attribute follows
	hashed         = ".sha256"              // follows the name of a part whose value is a hash
)

// isImpersonal reports whether the values of the part with the given name show nothing about a caller.
func isImpersonal(name string) bool {
	return slices.Contains([]string{keyparts.Tier, "model", "route", "host", "method"}, name) || strings.HasPrefix(name, "mcp.")
}

// A subject is a caller whose usage is wanted.
type subject struct {
	who      telemetry.Who
	tier     string
	tierFrom string            // as in Usage; "" if the tier is not known
	facts    map[string]string // the values of the caller's attributes, by the names of parts
	known    variables         // of conditions
}

func newSubject(c *policy.Caller, tierFrom string) *subject {
	s := &subject{who: telemetry.Who{ID: c.ID, Namesake: c.Namesake}, tier: c.Tier, tierFrom: tierFrom, facts: map[string]string{}}
	for name, value := range c.Attributes {
		s.facts[attributesPart+name] = value
	}
	s.known = variablesOf(c)
	switch tierFrom {
	case "":
		s.known = variables{idPart: c.ID}
	case "last seen": // members do not remember attributes
		delete(s.known, "identity.attributes")
	}
	s.facts[idPart], s.facts[orgPart] = c.ID, c.Org
	return s
}

// idPartOf returns the part that has the ID of a sender.
func idPartOf(who telemetry.Who) keyparts.Part {
	if who.Namesake {
		return keyparts.Part{Name: namesakePart, Value: who.ID}
	}
	return keyparts.Part{Name: idPart, Value: who.ID}
}

// subjectsWithID returns the callers with the given ID that the fleet knows: the owners of API keys or the caller of a token, and
// then its namesake.
func (v *survey) subjectsWithID(ctx context.Context, id string) ([]*subject, error) {
	all := v.ownersWithID(id)
	asked := []telemetry.Who{{ID: id}, {ID: id, Namesake: true}}
	if len(all) > 0 {
		asked = asked[1:]
	}
	seen, err := v.lastSeen(ctx, asked)
	for _, who := range asked {
		if c, ok := seen[who]; ok {
			all = append(all, newSubject(&policy.Caller{ID: id, Namesake: who.Namesake, Tier: c.Tier, Org: c.Org}, "last seen"))
		}
	}
	return all, err
}

// ownersWithID returns a subject for each combination of tier, organization and attributes among a caller's valid API keys.
func (v *survey) ownersWithID(id string) (all []*subject) {
	const maxOwners = 32
	if v.version.Policy.Identities.Keys == nil {
		return nil
	}
	for k := range (apikey.Set{Ledger: v.view, File: v.version.Callers.KeyFile()}).Of(id) {
		s := newSubject(k.Owner, "api key")
		if !k.IsValid(v.now) || slices.ContainsFunc(all, func(other *subject) bool { return other.tier == s.tier && maps.Equal(other.facts, s.facts) }) {
			continue
		}
		if len(all) == maxOwners {
			v.notef("only the limits of %d of this caller's API keys are shown; see noria api-keys list", maxOwners)
			break
		}
		all = append(all, s)
	}
	return all
}

// orgsOf returns the sorted organizations of the first subject's caller.
func orgsOf(subjects []*subject) (orgs []string) {
	for _, s := range subjects {
		if org := s.facts[orgPart]; org != "" && s.who == subjects[0].who {
			orgs = append(orgs, org)
		}
	}
	slices.Sort(orgs)
	return slices.Compact(orgs)
}

// isForeign reports whether the bucket of r has an identity that s lacks. A scan finds such buckets at the address of s if that
// address stands in for a missing part, because selections do not say which position a part has.
func (s *subject) isForeign(r row) bool {
	return !slices.ContainsFunc(s.selections(r.rule), func(own selection) bool {
		return slices.ContainsFunc(own.parts, isID) || !slices.ContainsFunc(r.parts, func(p keyparts.Part) bool {
			return strings.HasPrefix(p.Name, "identity.") && !slices.Contains(own.parts, p)
		})
	})
}

// tierValues returns the values that the tier part of r's keys can have for a caller of the given tier. It is the tier itself if
// the key names the tier, and the name in r.tiers if the policy has added the part.
func tierValues(r rule, tier string) []string {
	if _, from := r.amountFor(tier); from != "" && from != tier {
		return []string{from, tier}
	}
	return []string{tier}
}

// selections returns the buckets of r to which the requests of s are charged. It returns none if they cannot be told from those of
// other callers, as under a limit by an address that is not known.
func (s *subject) selections(r rule) []selection {
	var parts []keyparts.Part
	tierAt, isVague := -1, false
	for _, name := range r.partNames() {
		value := s.facts[name]
		if name == idPart {
			name = idPartOf(s.who).Name
		}
		switch p, err := r.partOf(name, value); {
		case name == keyparts.Tier && s.tierFrom != "":
			tierAt = len(parts)
		case value != "" && err == nil:
			parts = append(parts, p)
		case strings.HasPrefix(name, "identity.") && s.facts[addressPart] != "": // the address stands in for it
			parts = append(parts, keyparts.Part{Name: addressPart, Value: s.facts[addressPart]})
		case !isImpersonal(name):
			isVague = true
		}
	}
	switch {
	case isVague && !slices.ContainsFunc(parts, isID):
		return nil
	case tierAt < 0:
		return []selection{{r, parts}}
	}
	var all []selection
	for _, tier := range tierValues(r, s.tier) {
		all = append(all, selection{r, slices.Insert(slices.Clone(parts), tierAt, keyparts.Part{Name: keyparts.Tier, Value: tier})})
	}
	return all
}

// isShared reports whether s selects buckets that belong to no caller and no organisation.
func (s selection) isShared() bool {
	return !slices.ContainsFunc(s.parts, func(p keyparts.Part) bool { return !isImpersonal(p.Name) })
}

// addSubject makes the tier of s count for the buckets of r that have its ID.
func (v *survey) addSubject(s *subject, r rule) {
	if p, err := r.partOf(idPartOf(s.who).Name, s.who.ID); err == nil && s.tierFrom != "" {
		v.tiers[p] = s.tier
	}
}

// partsWithValue returns the parts that the keys of r can have for requests in which any attribute has the given value. The value
// may also be a hash from a key.
func partsWithValue(r rule, value string) []keyparts.Part {
	var all []keyparts.Part
	for _, name := range append(r.partNames(), namesakePart, addressPart) {
		if name == "path" && !strings.HasPrefix(value, "/") {
			continue // partOf would make a path of it
		}
		forms := []string{name}
		if len(value) == hashLength {
			forms = append(forms, name+hashed)
		}
		for _, form := range forms {
			if p, err := r.partOf(form, value); err == nil && !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// hashLength is the length of a SHA-256 hash in a key.
const hashLength = 43

// withUnused returns rows, with a row for the first of the given selections if no row belongs to any of them.
func withUnused(rows []row, alternatives ...selection) []row {
	for _, s := range alternatives {
		if slices.ContainsFunc(rows, func(r row) bool { return s.has(r.rule, r.parts) }) {
			return rows
		}
	}
	if len(alternatives) == 0 {
		return rows
	}
	return append(rows, row{selection: alternatives[0]})
}
