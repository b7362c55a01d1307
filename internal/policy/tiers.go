package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// tiersOf returns the limits' tiers by precedence: suspended tiers first, then by descending amount
// in the first limit where they differ.
func tiersOf(limits []*Limit) []string {
	named := map[string]bool{}
	for _, l := range limits {
		for name := range l.tiers {
			named[name] = name != defaultTier
		}
	}
	maps.DeleteFunc(named, func(_ string, is bool) bool { return !is })
	limits = slices.DeleteFunc(slices.Clone(limits), func(l *Limit) bool { return l.tiers == nil })
	suspended := map[string]bool{}
	for name := range named {
		suspended[name] = isSuspended(limits, name)
	}
	return slices.SortedFunc(maps.Keys(named), func(a, b string) int {
		if order := compareBool(suspended[b], suspended[a]); order != 0 {
			return order
		}
		for _, l := range limits {
			inA, _ := l.amountFor(a)
			inB, _ := l.amountFor(b)
			if order := compareBool(inA.IsStricter(inB), inB.IsStricter(inA)); order != 0 {
				return order
			}
		}
		return strings.Compare(a, b)
	})
}

// isSuspended reports whether an unconditional limit denies all of the tier's requests.
func isSuspended(limits []*Limit, tier string) bool {
	return slices.ContainsFunc(limits, func(l *Limit) bool {
		return l.when == nil && !l.Shadow && l.tiers[tier].Window == bucket.DenyAll
	})
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func fallbackTiers(limits []*Limit) (all []string) {
	for _, l := range limits {
		if l.tiers != nil && !slices.Contains(all, l.fallback) {
			all = append(all, l.fallback)
		}
	}
	slices.Sort(all)
	return all
}

// tierLiterals returns the strings in conditions that use identity.tier.
func tierLiterals(limits []*Limit) (all []string) {
	for _, l := range limits {
		if strings.Contains(l.when.String(), "identity.tier") {
			all = append(all, quotedStrings(l.when.text)...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// NamesTier reports whether a limit or a condition of the policy names tier. It returns true for "", and for every tier
// if no limit has tiers.
func (i *Identities) NamesTier(tier string) bool {
	return tier == "" || len(i.Tiers) == 0 || slices.Contains(i.Tiers, tier) || slices.Contains(i.OtherTiers, tier) ||
		slices.Contains(i.TierWords, tier) || i.isTierReferenced(tier)
}

// DoubtTier returns a warning that names the fallback for an unknown tier, or "".
func (i *Identities) DoubtTier(tier string) string {
	if i.NamesTier(tier) {
		return ""
	}
	// punctuation would defeat the similarity check
	word := strings.TrimFunc(tier, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return fmt.Sprintf("no limit defines tier %q%s Its callers get the limits of %s", strict.Clip(tier),
		cmp.Or(strict.DidYouMean(word, i.Tiers, "%s"), "."), strings.Join(i.OtherTiers, " or "))
}
