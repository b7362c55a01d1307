// Package apikey finds API keys in the ledger and in a key file, and has their encoding in the ledger. It sees only hashes.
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

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/ledger"
)

// The bounds of a key's owner.
const (
	MaxText       = 256 // bytes of an ID, a tier, an organization, and of an attribute's name or value
	MaxAttributes = 32

	// MaxAttributeBytes bounds all names and values of a key in the ledger together, so that they fit into an entry.
	MaxAttributeBytes = 3000
)

// ErrUntrusted is wrapped by the error for a key that cannot be verified, because the ledger may lack revocations.
var ErrUntrusted = errors.New("ledger is not trusted")

// A Digest is the SHA-256 of an API key.
type Digest = [sha256.Size]byte

// A Name is the start of a Digest. It identifies a key in public.
type Name [8]byte

// NameOf returns the name of the key with the digest d.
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

// A Ref is the place of a key in the order of all keys.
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

	// Owner is shared and must not be changed. The owner of a revoked key may have only an ID.
	Owner *policy.Caller

	Created time.Time // zero for a key of the file
	Expires time.Time // zero for never

	InFile  bool
	Revoked bool
	Rotated bool // another key replaces this one, which ends at Expires
}

// Ref returns the place of k.
func (k *Key) Ref() Ref { return Ref{k.Owner.ID, NameOf(k.Digest)} }

// HasExpired reports whether k's end has come at now.
func (k *Key) HasExpired(now time.Time) bool { return !k.Expires.IsZero() && !now.Before(k.Expires) }

// IsValid reports whether k identifies its owner at now.
func (k *Key) IsValid(now time.Time) bool { return !k.Revoked && !k.HasExpired(now) }

// endBy moves k's end to t, unless it is earlier.
func (k *Key) endBy(t time.Time) {
	if k.Expires.IsZero() || t.Before(k.Expires) {
		k.Expires = t
	}
}

// A File is the content of a key file. It never changes. *identity.KeyFile implements it.
type File interface {
	// Get returns the owner of a key, or nil, and its end, or the zero time.
	Get(Digest) (owner *policy.Caller, expires time.Time)

	// Sorted returns all keys in the order of their Refs. The result is shared.
	Sorted() []Digest
}

// A Set has the API keys of a node at one moment, including those that have ended. If both sources have a key, the file
// determines its owner and its expiry. A revocation or a rotation in the ledger applies to the keys of both.
type Set struct {
	Ledger ledger.View
	File   File // not nil
}

// Get returns the key with the digest d. It descends the ledger once.
func (s Set) Get(d Digest) (_ Key, ok bool) {
	k := Key{Digest: d}
	k.Owner, k.Expires = s.File.Get(d)
	k.InFile = k.Owner != nil
	if !s.Ledger.IsEmpty() {
		k.readLedger(s.Ledger)
	}
	return k, k.Owner != nil
}

// Named returns the key with the name n. It may read the whole file.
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

// From returns the keys whose Refs are not less than from, in that order.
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

// compareListed compares the Ref of the file's key d with r.
func (s Set) compareListed(d Digest, r Ref) int {
	owner, _ := s.File.Get(d)
	return Ref{owner.ID, NameOf(d)}.Compare(r)
}

// Of returns the keys of the caller with the given ID, in the order of their names.
func (s Set) Of(id string) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		for k := range s.From(Ref{ID: id}) {
			if k.Owner.ID != id || !yield(k) {
				return
			}
		}
	}
}
