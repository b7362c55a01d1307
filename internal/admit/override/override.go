// Package override keeps overrides and grants in the ledger (the cluster's replicated settings),
// and finds the amount that they give to a bucket.
//
// An override or a grant belongs to a limit, and selects buckets by values of parts of their keys.
// Of the overrides that select a bucket, the one with the most parts wins, and a tier counts less
// than any other part. Among equals the strictest wins. If the result is a quota, all grants that
// select the bucket add to it. If the configuration denies a caller's tier, only overrides that
// name the tier or the caller's ID count: one for a model or an organization does not let such
// callers in.
package override

import (
	"iter"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
)

// A limit's amount is its rate or quota. An override replaces it, and a grant adds tokens to a
// quota. A fallback is a permanent override that applies again when a temporary one ends.

// A Set is an immutable snapshot of one limit's overrides and grants. The zero value is empty.
type Set struct {
	view ledger.View

	// heads are the distinct key prefixes: the limit and, at offset names, the selector's names.
	heads []string
	names int
}

// Of returns a limit's overrides and grants. It reads v once per set of selector names.
func Of(v ledger.View, limit string) Set {
	if v.IsEmpty() {
		return Set{}
	}
	prefix := Prefix(limit)
	s := Set{view: v, names: len(prefix)}
	for head, ok := nextHead(v, prefix, prefix); ok; head, ok = nextHead(v, prefix, head+pastValues) {
		s.heads = append(s.heads, head)
	}
	return s
}

// IsEmpty reports whether s has no entries, not even removed or expired ones.
func (s Set) IsEmpty() bool { return len(s.heads) == 0 }

// Count returns how many of a limit's overrides and grants apply at now, in Unix nanoseconds.
func Count(v ledger.View, now int64, limit string) (n int) {
	for e := range v.Scan(Prefix(limit)) {
		if e.InForce(now) {
			n++
		}
	}
	return n
}

// A Bucket describes the bucket whose amount is wanted.
type Bucket struct {
	Parts []keyparts.Part // of several parts with one name, the first counts

	Configured bucket.Limit // the amount without overrides; the zero Limit means unlimited
	IsOfTier   bool         // Configured is the amount of the caller's tier

	// Takes reports whether the limit can have an amount. Other overrides do not count: the limit's
	// unit may have changed. Default: all.
	Takes func(bucket.Limit) bool

	// IsMoney is true if the limit counts money. Entries whose numbers are of the other kind do not count.
	IsMoney bool
}

// Amount returns the amount of b at now, in Unix nanoseconds. The zero Limit means unlimited.
func (s Set) Amount(now int64, b Bucket) bucket.Limit {
	total := sum{base: b.Configured}
	for by, e := range s.selecting(now, b.Parts) {
		total.add(&b, by, &e)
	}
	return total.amount()
}

// An Explanation is the result of Amount, with its sources.
type Explanation struct {
	Amount   bucket.Limit
	Override *Entry  // the override that wins, or nil
	Grants   []Entry // the grants that add to Amount
}

// Explain is Amount, but also returns the sources.
func (s Set) Explain(now int64, b Bucket) (x Explanation) {
	total := sum{base: b.Configured}
	for by, e := range s.selecting(now, b.Parts) {
		counts := total.add(&b, by, &e)
		switch read, ok := Decode(e); {
		case !ok, !counts:
		case read.IsGrant():
			x.Grants = append(x.Grants, read)
		default:
			x.Override = &read
		}
	}
	if x.Amount = total.amount(); !IsQuota(x.Amount) {
		x.Grants = nil
	}
	return x
}

// IsQuota reports whether grants add to l: it is a quota, or a fixed or sliding window.
func IsQuota(l bucket.Limit) bool {
	return l.Tokens == 0 && l.Burst > 0 && l.Window != bucket.Concurrency
}

// A sum combines the entries that select a bucket.
type sum struct {
	base    bucket.Limit
	rank    int // of the override that gave base, or 0
	granted int64
}

// A match describes how an entry selects a bucket.
type match struct {
	rank        int  // higher for a more specific override; 0 for a grant
	namesCaller bool // the selector has a tier or an ID
}

// add adds e, which selects b. It reports whether e is a grant that counts, or the best override so far.
func (s *sum) add(b *Bucket, by match, e *ledger.Entry) (counts bool) {
	r := reader{text: e.Value}
	amount, isMoney := r.amount()
	switch {
	case r.isBad, amount.Burst > 0 && isMoney != b.IsMoney:
	case by.rank == 0:
		s.granted = min(s.granted+amount.Burst, bucket.MaxQuota)
		return true
	case b.Takes != nil && !b.Takes(amount):
	case b.IsOfTier && b.Configured.Window == bucket.DenyAll && !by.namesCaller:
	case by.rank > s.rank, by.rank == s.rank && amount.IsStricter(s.base):
		s.base, s.rank = amount, by.rank
		return true
	}
	return false
}

func (s *sum) amount() bucket.Limit {
	l := s.base
	if IsQuota(l) {
		l.Burst = min(l.Burst+s.granted, bucket.MaxQuota)
	}
	return l
}

// selecting returns the entries in force that select the bucket with the given parts.
func (s Set) selecting(now int64, parts []keyparts.Part) iter.Seq2[match, ledger.Entry] {
	return func(yield func(match, ledger.Entry) bool) {
		for _, head := range s.heads {
			key, by := keyFor(head, s.names, parts)
			if key == "" {
				continue
			}
			hasOverride := false
			for e := range s.view.Scan(key) {
				own := by
				switch id := e.Key[len(key):]; {
				case id == "":
					hasOverride = e.InForce(now)
				case id == fallbackID && hasOverride:
					continue
				case id != fallbackID:
					own.rank = 0
				}
				if e.InForce(now) && !yield(own, e) {
					return
				}
			}
		}
	}
}

// nextHead returns the head of the first key at or after from that has prefix.
func nextHead(v ledger.View, prefix, from string) (head string, ok bool) {
	for e := range v.From(from) {
		if !strings.HasPrefix(e.Key, prefix) {
			break
		}
		r := reader{text: e.Key[len(prefix):]}
		r.string()
		if !r.isBad {
			return e.Key[:len(e.Key)-len(r.text)], true
		}
	}
	return "", false
}

// keyFor returns the key of the override with head that would select parts, or "" if a part is
// missing. The selector's names begin at offset.
func keyFor(head string, offset int, parts []keyparts.Part) (key string, by match) {
	b := append(make([]byte, 0, 128), head...)
	all := reader{text: head[offset:]}
	by.rank = 1
	for names := (reader{text: all.string()}); names.text != "" && !names.isBad; {
		name := names.string()
		i := slices.IndexFunc(parts, func(p keyparts.Part) bool { return p.Name == name })
		if i < 0 {
			return "", match{}
		}
		b = appendString(b, parts[i].Value)
		by.rank += 2
		if name == keyparts.Tier {
			by.rank--
		}
		by.namesCaller = by.namesCaller || name == keyparts.Tier || keyparts.IsID(name)
	}
	return string(b), by
}
