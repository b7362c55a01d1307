// Package apikey looks up API keys by hash, in a key file and in the ledger (the replicated
// settings), and defines their ledger encoding.
package apikey

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/policy"
)

// The bounds of a key's owner.
const (
	MaxText       = 256 // bytes of an ID, a tier, an organization, and of an attribute's name or value
	MaxAttributes = 32

	// MaxAttributeBytes bounds a key's attributes in total, so that they fit into a ledger entry.
	MaxAttributeBytes = 3000
)

// ErrUntrusted means that a key cannot be verified, because the ledger may lack revocations.
var ErrUntrusted = errors.New("ledger is not trusted")

// A Digest is the SHA-256 of an API key.
type Digest = [sha256.Size]byte

// A Name is the start of a Digest. It identifies a key in public.
type Name [8]byte

// NameOf returns the public name of a key.
func NameOf(d Digest) Name { return Name(d[:len(Name{})]) }

// ParseName parses the result of Name.String.
func ParseName(s string) (n Name, ok bool) {
	if len(s) != hex.EncodedLen(len(n)) {
		return n, false
	}
	_, err := hex.Decode(n[:], []byte(s))
	return n, err == nil
}

// String returns n in hexadecimal.
func (n Name) String() string { return hex.EncodeToString(n[:]) }

// A Ref is the sort key of an API key.
type Ref struct {
	ID   string // of the owner
	Name Name
}

// Compare orders by ID, and then by name.
func (r Ref) Compare(other Ref) int {
	return cmp.Or(strings.Compare(r.ID, other.ID), bytes.Compare(r.Name[:], other.Name[:]))
}

// A Key describes an API key.
type Key struct {
	Digest Digest

	// Owner is read-only. For a revoked key it may have only an ID.
	Owner *policy.Caller

	Created time.Time // zero for a key of the file
	Expires time.Time // zero for never

	InFile  bool
	Revoked bool
	Rotated bool // another key replaces this one by Expires
}

// Ref returns k's sort key.
func (k *Key) Ref() Ref { return Ref{k.Owner.ID, NameOf(k.Digest)} }

// HasExpired reports whether k has expired at now.
func (k *Key) HasExpired(now time.Time) bool { return !k.Expires.IsZero() && !now.Before(k.Expires) }

// IsValid reports whether k identifies its owner at now.
func (k *Key) IsValid(now time.Time) bool { return !k.Revoked && !k.HasExpired(now) }

// expireBy moves k's expiry to t, unless it is earlier.
func (k *Key) expireBy(t time.Time) {
	if k.Expires.IsZero() || t.Before(k.Expires) {
		k.Expires = t
	}
}

// A File is an immutable key file, such as *identity.KeyFile.
type File interface {
	// Get returns a key's owner, or nil, and its expiry, if any.
	Get(Digest) (owner *policy.Caller, expires time.Time)

	// Sorted returns all keys by Ref. The result is shared.
	Sorted() []Digest
}

// A Set is a snapshot of a node's API keys, including expired ones. If both sources have a key, the
// file determines its owner and expiry. Revocations and rotations in the ledger apply to both.
type Set struct {
	Ledger ledger.View
	File   File // not nil
}

// Get finds a key with one ledger lookup.
func (s Set) Get(d Digest) (_ Key, ok bool) {
	k := Key{Digest: d}
	k.Owner, k.Expires = s.File.Get(d)
	k.InFile = k.Owner != nil
	if !s.Ledger.IsEmpty() {
		k.readLedger(s.Ledger)
	}
	return k, k.Owner != nil
}

// Named finds a key by name. It may scan the whole file.
func (s Set) Named(n Name) (_ Key, ok bool) {
	if k, ok := s.namedInLedger(n); ok {
		return k, true
	}
	for _, d := range s.File.Sorted() {
		if NameOf(d) == n {
			return s.Get(d)
		}
	}
	return Key{}, false
}

// From returns the keys in order, starting at from.
func (s Set) From(from Ref) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		listed := s.File.Sorted()
		first, _ := slices.BinarySearchFunc(listed, from, s.compareListed)
		listed = listed[first:]
		yieldListed := func() bool {
			k, _ := s.Get(listed[0])
			listed = listed[1:]
			return yield(k)
		}
		for r := range refsFrom(s.Ledger, from) {
			for len(listed) > 0 && s.compareListed(listed[0], r) <= 0 {
				if !yieldListed() {
					return
				}
			}
			if k, ok := s.namedInLedger(r.Name); ok && !k.InFile && k.Owner.ID == r.ID && !yield(k) {
				return
			}
		}
		for len(listed) > 0 {
			if !yieldListed() {
				return
			}
		}
	}
}

func (s Set) compareListed(d Digest, r Ref) int {
	owner, _ := s.File.Get(d)
	return Ref{owner.ID, NameOf(d)}.Compare(r)
}

// Of returns a caller's keys, sorted by name.
func (s Set) Of(id string) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		for k := range s.From(Ref{ID: id}) {
			if k.Owner.ID != id || !yield(k) {
				return
			}
		}
	}
}
