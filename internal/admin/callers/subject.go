package callers

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy"
)

// Key part names, as in policy.Limit.AppendParts. A namesake is a token or header caller that
// shares its ID with an API key's owner.
const (
	idPart         = "identity.id"
	namesakePart   = "identity.namesake"
	orgPart        = "identity.org"
	addressPart    = "client.ip"
	attributesPart = "identity.attributes." // the name of an attribute follows
	hashSuffix     = ".sha256"              // suffix of hashed parts
)

// isImpersonal reports whether the part does not identify a caller.
func isImpersonal(name string) bool {
	return slices.Contains([]string{keyparts.Tier, "model", "route", "host", "method"}, name) || strings.HasPrefix(name, "mcp.")
}

// A subject is a caller whose usage is wanted.
type subject struct {
	who      telemetry.Who
	tier     string
	tierFrom string            // as in Usage; "" if the tier is not known
	attrs    map[string]string // by key part name
	known    variables         // of conditions
}

func newSubject(c *policy.Caller, tierFrom string) *subject {
	s := &subject{who: telemetry.Who{ID: c.ID, Namesake: c.Namesake}, tier: c.Tier, tierFrom: tierFrom, attrs: map[string]string{}}
	for name, value := range c.Attributes {
		s.attrs[attributesPart+name] = value
	}
	s.known = variablesOf(c)
	switch tierFrom {
	case "":
		s.known = variables{idPart: c.ID}
	case "last seen": // members do not remember attributes
		delete(s.known, "identity.attributes")
	}
	s.attrs[idPart], s.attrs[orgPart] = c.ID, c.Org
	return s
}

func idPartOf(who telemetry.Who) keyparts.Part {
	if who.Namesake {
		return keyparts.Part{Name: namesakePart, Value: who.ID}
	}
	return keyparts.Part{Name: idPart, Value: who.ID}
}

// subjectsWithID returns the known callers with id: API key owners or a token's caller, then any namesake.
func (v *clusterQuery) subjectsWithID(ctx context.Context, id string) ([]*subject, error) {
	all := v.ownersWithID(id)
	candidates := []telemetry.Who{{ID: id}, {ID: id, Namesake: true}}
	if len(all) > 0 {
		candidates = candidates[1:]
	}
	seen, err := v.lastSeen(ctx, candidates)
	for _, who := range candidates {
		if c, ok := seen[who]; ok {
			all = append(all, newSubject(&policy.Caller{ID: id, Namesake: who.Namesake, Tier: c.Tier, Org: c.Org}, "last seen"))
		}
	}
	return all, err
}

// ownersWithID returns a subject for each combination of tier, organization and attributes among a
// caller's valid API keys, in the key file or the ledger (the replicated settings).
func (v *clusterQuery) ownersWithID(id string) (all []*subject) {
	const maxOwners = 32
	if v.version.Policy.Identities.Keys == nil {
		return nil
	}
	for k := range (apikey.Set{Ledger: v.view, File: v.version.Callers.KeyFile()}).Of(id) {
		s := newSubject(k.Owner, "api key")
		if !k.IsValid(v.now) ||
			slices.ContainsFunc(all, func(other *subject) bool { return other.tier == s.tier && maps.Equal(other.attrs, s.attrs) }) {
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
		if org := s.attrs[orgPart]; org != "" && s.who == subjects[0].who {
			orgs = append(orgs, org)
		}
	}
	slices.Sort(orgs)
	return slices.Compact(orgs)
}

// tierValues returns the possible tier parts in r's keys: the tier itself if the key names it, or
// its entry in r.tiers if the policy added the part.
func tierValues(r rule, tier string) []string {
	if _, from := r.amountFor(tier); from != "" && from != tier {
		return []string{from, tier}
	}
	return []string{tier}
}

// selections returns the buckets of r that s is charged to, or none if they cannot be identified,
// as when the address is unknown.
func (s *subject) selections(r rule) []selection {
	var parts []keyparts.Part
	tierAt, isVague := -1, false
	substitute, hasSubstitute := s.substitute(r)
	for _, name := range r.partNames() {
		value := s.attrs[name]
		if name == idPart {
			name = idPartOf(s.who).Name
		}
		switch p, err := r.partOf(name, value); {
		case name == keyparts.Tier && s.tierFrom != "":
			tierAt = len(parts)
		case value != "" && err == nil:
			parts = append(parts, p)
		case hasSubstitute && s.lacks(name):
			parts = append(parts, substitute)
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

// isShared reports whether s is specific to no caller or organization.
func (s selection) isShared() bool {
	return !slices.ContainsFunc(s.parts, func(p keyparts.Part) bool { return !isImpersonal(p.Name) })
}

// addSubject records the tier of s for its buckets of r.
func (v *clusterQuery) addSubject(s *subject, r rule) {
	if p, err := r.partOf(idPartOf(s.who).Name, s.who.ID); err == nil && s.tierFrom != "" {
		v.tiers[p] = s.tier
	}
}

// partsWithValue returns every key part of r that value, which may be a hash, could be.
func partsWithValue(r rule, value string) []keyparts.Part {
	var all []keyparts.Part
	for _, name := range append(r.partNames(), idPart, namesakePart, addressPart) {
		if name == "path" && !strings.HasPrefix(value, "/") {
			continue // partOf would make a path of it
		}
		forms := []string{name}
		if len(value) == hashLength {
			forms = append(forms, name+hashSuffix)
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

// withUnused appends a row for the first alternative if no row matches any.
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
