package identity

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/noriahq/noria/internal/policy"
)

// maxTiers caps reported unknown tiers, separately for the key file and for other callers.
const maxTiers = 5

// Warnings returns warnings about an empty key file, key file tiers that no limit names, and unusable
// JWKS keys.
func (f *Finder) Warnings() (all []string) {
	if f.keys != nil && f.keys.file != nil {
		all = f.keyFileWarnings()
	}
	if f.tokens != nil {
		all = append(all, f.tokens.warnings()...)
	}
	return all
}

func (f *Finder) keyFileWarnings() (all []string) {
	read := f.keys.loaded.Load()
	if !read.graceEnd.IsZero() {
		return []string{f.keys.path + " has no entries, so every API key is rejected; add the output of noria config hash-key"}
	}
	type use struct {
		tier       string
		keys, line int
	}
	used := map[string]*use{}
	for _, owner := range read.ring {
		u := used[owner.caller.Tier]
		if u == nil {
			u = &use{tier: owner.caller.Tier, line: int(owner.line)}
			used[u.tier] = u
		}
		u.keys++
		u.line = min(u.line, int(owner.line))
	}
	var unknown []*use
	for _, u := range used {
		if !f.identities.NamesTier(u.tier) {
			unknown = append(unknown, u)
		}
	}
	all = f.identities.DoubtTestedTiers(slices.Sorted(maps.Keys(used)))
	slices.SortFunc(unknown, func(a, b *use) int { return a.line - b.line })
	for i, u := range unknown {
		if i == maxTiers {
			return append(all, fmt.Sprintf("%s: and %d more tiers that no limit references", f.keys.path, len(unknown)-i))
		}
		all = append(all, fmt.Sprintf("%s:%d: %s (%d keys)", f.keys.path, u.line, f.identities.DoubtTier(u.tier), u.keys))
	}
	return all
}

func (f *Finder) logWarnings() {
	for _, warning := range f.keyFileWarnings() {
		f.logger.Warn("probable mistake in the key file", "what", warning)
	}
}

// unknownTiers logs each tier that no limit names once. It stops at maxTiers, because clients may
// control their tier.
type unknownTiers struct {
	identities *policy.Identities
	logger     *slog.Logger

	missing, hidden sync.Once // for the warnings of logMissing and chooseTier

	mu   sync.Mutex
	seen []string // guarded by mu
}

func (s *unknownTiers) logTier(tier, source string) {
	if s.identities.NamesTier(tier) || !s.isNew(tier) {
		return
	}
	s.logger.Warn("a caller has an unknown tier", "from", source, "what", s.identities.DoubtTier(tier))
}

// isNew records tier, and reports whether to log it.
func (s *unknownTiers) isNew(tier string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.seen) == maxTiers || slices.Contains(s.seen, tier) {
		return false
	}
	s.seen = append(s.seen, tier)
	return true
}

// logMissing warns once about a caller without a tier, if tiers matter for authenticated callers.
func (s *unknownTiers) logMissing(source, name string) {
	s.missing.Do(func() {
		ids := s.identities
		if slices.ContainsFunc(slices.Concat(ids.Tiers, ids.TierWords), func(tier string) bool {
			return tier != "" && tier != ids.AnonymousTier
		}) {
			s.logger.Warn("a caller has no tier", "from", source,
				"what", name+` is missing or empty, so conditions see the tier "", and tiered limits apply their default or strictest amount`)
		}
	})
}

// chooseTier picks one of a token's tiers, and logs unexpected ones.
func (t *tokenVerifier) chooseTier(all []string) string {
	s := t.unknownTiers
	tier, hidden := s.identities.ChooseTier(all)
	s.logTier(tier, "token")
	if tier == "" {
		s.logMissing("token", "the claim "+clipText(t.claims.tier))
	}
	if hidden != "" {
		s.hidden.Do(func() {
			s.logger.Warn("a caller has several tiers, and conditions see only one", "from", "token",
				"what", fmt.Sprintf("%q is used and %q is ignored; list both in a limit's tiers, where the higher amount wins",
					clipText(tier), clipText(hidden)))
		})
	}
	return tier
}
