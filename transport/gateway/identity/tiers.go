package identity

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/noriahq/noria/bucket/policy"
)

// maxTiers is the maximum number of unknown tiers that are reported. It applies separately to the key file and to other callers.
const maxTiers = 5

// Doubts returns warnings about a key file without entries, about tiers in the key file that no limit of the policy
// names, and about keys of the key set that cannot be used.
func (f *Finder) Doubts() (all []string) {
	if f.keys != nil {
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
		return []string{f.keys.path + " has no entries, so every API key is refused; want the output of noria config hash-key, or keys: [] for none"}
	}
	type use struct {
		tier       string
		keys, line int
	}
	used := map[string]*use{}
	for _, owner := range read.ring {
		u := used[owner.caller.Tier]
		if u == nil {
			u = &use{tier: owner.caller.Tier, line: owner.line}
			used[u.tier] = u
		}
		u.keys++
		u.line = min(u.line, owner.line)
	}
	var unknown []*use
	for _, u := range used {
		if !f.identities.NamesTier(u.tier) {
			unknown = append(unknown, u)
		}
	}
	slices.SortFunc(unknown, func(a, b *use) int { return a.line - b.line })
	for i, u := range unknown {
		if i == maxTiers {
			return append(all, fmt.Sprintf("%s: and %d more tiers that no limit names", f.keys.path, len(unknown)-i))
		}
		all = append(all, fmt.Sprintf("%s:%d: %s (%d keys)", f.keys.path, u.line, f.identities.DoubtTier(u.tier), u.keys))
	}
	return all
}

// logDoubts logs the warnings about the key file.
func (f *Finder) logDoubts() {
	for _, doubt := range f.doubtKeyFile() {
		f.logger.Warn("the key file has a probable mistake", "what", doubt)
	}
}

// unknownTiers logs the tiers of callers that no limit names. It logs each tier once, and no more than maxTiers tiers,
// because a client may be able to choose its tier.
type unknownTiers struct {
	identities *policy.Identities
	logger     *slog.Logger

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
