package identity

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/noriahq/noria/bucket/policy"
)

// maxTiers is the maximum number of unknown tiers that are reported. It applies separately to the key file and to other callers.
const maxTiers = 5

// Doubts returns warnings about a key file without entries, about tiers in the key file that no limit of the policy
// names, and about keys of the key set that cannot be used.
func (f *Finder) Doubts() (all []string) {
	if f.keys != nil && f.keys.file != nil {
		all = f.doubtKeyFile()
	}
	if f.tokens != nil {
		all = append(all, f.tokens.doubts()...)
	}
	return all
}

// doubtKeyFile returns the warnings about the key file. The first few unknown tiers get a warning each, and the rest get
// one summary.
func (f *Finder) doubtKeyFile() (all []string) {
	read := f.keys.read.Load()
	if !read.ends.IsZero() {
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

// logDoubts logs the warnings about the key file.
func (f *Finder) logDoubts() {
	for _, doubt := range f.doubtKeyFile() {
		f.logger.Warn("probable mistake in the key file", "what", doubt)
	}
}

// unknownTiers logs the tiers of callers that no limit names. It logs each tier once, and no more than maxTiers tiers,
// because a client may be able to choose its tier.
type unknownTiers struct {
	identities *policy.Identities
	logger     *slog.Logger

	missing, hidden sync.Once // for the warnings of logMissing and chooseTier

	mu   sync.Mutex
	seen []string // guarded by mu
}

// logTier logs tier, which a caller got from source, if it is unknown and was not logged before.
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

// logMissing logs once that a caller has no tier in the claim or header called name, if the policy distinguishes the tiers of
// callers with an identity.
func (s *unknownTiers) logMissing(source, name string) {
	s.missing.Do(func() {
		ids := s.identities
		if slices.ContainsFunc(slices.Concat(ids.Tiers, ids.TierWords), func(tier string) bool { return tier != "" && tier != ids.AnonymousTier }) {
			s.logger.Warn("a caller has no tier", "from", source,
				"what", name+` is missing or empty, so conditions see the tier "", and tiered limits apply their default or strictest amount`)
		}
	})
}

// chooseTier returns the tier that counts among those of a token. It logs tiers that the policy probably does not expect.
func (t *tokens) chooseTier(all []string) string {
	s := t.unknownTiers
	tier, hidden := s.identities.ChooseTier(all)
	s.logTier(tier, "token")
	if tier == "" {
		s.logMissing("token", "the claim "+clipText(t.claims.tier))
	}
	if hidden != "" {
		s.hidden.Do(func() {
			s.logger.Warn("a caller has several tiers, and conditions see only one", "from", "token",
				"what", fmt.Sprintf("%q is used and %q is ignored; list both in a limit's tiers, where the higher amount wins", clipText(tier), clipText(hidden)))
		})
	}
	return tier
}
