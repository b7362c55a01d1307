// Package override keeps overrides and grants in the ledger, and finds the amount that they give to a bucket.
//
// An override or a grant belongs to a limit, and selects buckets by values of parts of their keys. Of the overrides that select a
// bucket, the one with the most parts wins, and a tier counts less than any other part. Among equals the strictest wins. If the
// result is a quota, all grants that select the bucket add to it.
package override

import (
	"iter"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
)

// Has reports whether v may have an override or a grant of the named limit.
func Has(v ledger.View, limit string) bool {
	if v.IsEmpty() {
		return false
	}
	for range v.Scan(Prefix(limit)) {
		return true
	}
	return false
}

// Count returns the number of overrides and grants of the named limit that are in force at now, in ns since the Unix epoch.
func Count(v ledger.View, now int64, limit string) (n int) {
	for e := range v.Scan(Prefix(limit)) {
		if e.InForce(now) {
			n++
		}
	}
	return n
}

// Amount returns the amount of the named limit for the bucket with the given parts at now, in ns since the Unix epoch. The argument
// configured is its amount without overrides. The zero Limit means unlimited. Of several parts with one name, the first counts.
func Amount(v ledger.View, now int64, limit string, parts []keyparts.Part, configured bucket.Limit) bucket.Limit {
	s := sum{base: configured}
	for rank, e := range selecting(v, now, limit, parts) {
		s.add(rank, &e)
	}
	return s.amount()
}

// An Explanation is the result of Amount, with its sources.
type Explanation struct {
	Amount   bucket.Limit
	Override *Entry  // the override that wins, or nil
	Grants   []Entry // the grants that add to Amount
}

// Explain is Amount, but also returns the sources.
func Explain(v ledger.View, now int64, limit string, parts []keyparts.Part, configured bucket.Limit) (x Explanation) {
	s := sum{base: configured}
	for rank, e := range selecting(v, now, limit, parts) {
		wins := s.add(rank, &e)
		switch read, ok := Decode(e); {
		case !ok:
		case wins:
			x.Override = &read
		case read.IsGrant():
			x.Grants = append(x.Grants, read)
		}
	}
	if x.Amount = s.amount(); !IsQuota(x.Amount) {
		x.Grants = nil
	}
	return x
}

// IsQuota reports whether grants add to l: it is a quota or a window.
func IsQuota(l bucket.Limit) bool {
	return l.Tokens == 0 && l.Burst > 0 && l.Window != bucket.Concurrency
}

// A sum combines the entries that select a bucket.
type sum struct {
	base    bucket.Limit
	rank    int // of the override that gave base, or 0
	granted int64
}

// add adds e, which is an override with the given rank, or a grant if rank is 0. It reports whether e is the best override so far.
func (s *sum) add(rank int, e *ledger.Entry) (wins bool) {
	r := reader{text: e.Value}
	amount := r.limit()
	switch {
	case r.isBad:
	case rank == 0:
		s.granted = min(s.granted+amount.Burst, bucket.MaxQuota)
	case rank > s.rank, rank == s.rank && amount.IsStricter(s.base):
		s.base, s.rank = amount, rank
		return true
	}
	return false
}

// amount returns the amount that the added entries give.
func (s *sum) amount() bucket.Limit {
	l := s.base
	if IsQuota(l) {
		l.Burst = min(l.Burst+s.granted, bucket.MaxQuota)
	}
	return l
}

// selecting returns the entries in force that select the bucket with the given parts, each with its rank. A more specific override
// has a higher rank, and a grant has the rank 0. It reads v twice for each set of names that entries of the limit select by.
func selecting(v ledger.View, now int64, limit string, parts []keyparts.Part) iter.Seq2[int, ledger.Entry] {
	return func(yield func(int, ledger.Entry) bool) {
		if v.IsEmpty() {
			return
		}
		prefix := Prefix(limit)
		for head, ok := nextHead(v, prefix, prefix); ok; head, ok = nextHead(v, prefix, head+pastValues) {
			key, rank := keyFor(head, len(prefix), parts)
			if key == "" {
				continue
			}
			for e := range v.Scan(key) {
				own := rank
				if len(e.Key) > len(key) {
					own = 0
				}
				if e.InForce(now) && !yield(own, e) {
					return
				}
			}
		}
	}
}

// nextHead returns the head of the first key that is not less than from: prefix, and the names of its selector. ok is false if
// that key does not begin with prefix.
func nextHead(v ledger.View, prefix, from string) (head string, ok bool) {
	for e := range v.From(from) {
		if !strings.HasPrefix(e.Key, prefix) {
			break
		}
		r := reader{text: e.Key[len(prefix):]}
		if r.string(); !r.isBad {
			return e.Key[:len(e.Key)-len(r.text)], true
		}
	}
	return "", false
}

// keyFor returns the key and the rank of the override with the given head that would select the bucket with the given parts. The
// names begin at the given offset of head. The key is "" if the bucket lacks one of them.
func keyFor(head string, offset int, parts []keyparts.Part) (key string, rank int) {
	b := append(make([]byte, 0, 128), head...)
	all := reader{text: head[offset:]}
	for names := (reader{text: all.string()}); names.text != "" && !names.isBad; {
		name := names.string()
		i := slices.IndexFunc(parts, func(p keyparts.Part) bool { return p.Name == name })
		if i < 0 {
			return "", 0
		}
		b = appendString(b, parts[i].Value)
		if rank += 2; name == keyparts.Tier {
			rank--
		}
	}
	return string(b), rank
}
