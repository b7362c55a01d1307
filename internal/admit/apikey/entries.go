package apikey

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/policy"
)

// API keys created or revoked at run time are stored in the ledger, the cluster's replicated
// key-value settings. Removed and Final entries are tombstones, and Final ones are permanent.

// The ledger has three kinds of entries for API keys:
//
//	k DIGEST        The key. The value has its owner, and Until its expiry. A revocation is Final.
//	k DIGEST END    A rotation. The key expires at END: Unix nanoseconds, in 8 big-endian bytes.
//	n ID 0x00 NAME  The index by owner, without a value. It expires or is removed with the key.
//
// Each rotation has its own entry, and the earliest END sorts first. So if both sides of a network
// partition rotate a key, the shorter grace period applies.
const (
	keyPrefix   = "k"
	indexPrefix = "n"

	keyLength = len(keyPrefix) + len(Digest{})
	endLength = 8
)

// separator ends the fields of a value, and the ID in the index. No field has control characters.
const separator = "\x00"

// MaxGrace bounds how long a rotated key stays valid.
const MaxGrace = 90 * 24 * time.Hour

// Create returns the entries that add k, which is not in a file.
func Create(k *Key) []ledger.Entry {
	var until int64
	if !k.Expires.IsZero() {
		until = k.Expires.UnixNano()
	}
	return []ledger.Entry{
		{Key: entryKey(&k.Digest), Value: encodeOwner(k.Owner, k.Created), Until: until}, {Key: indexKey(k.Ref()), Until: until},
	}
}

// Update returns the entry with a new tier or organization for k, which is not in a file. It must
// lose to concurrent writes: if it replaced a rotation's expiry, k would become valid again once
// the rotation's entry is collected.
func Update(k *Key) ledger.Entry { return Create(k)[0] }

// Revoke returns the entries that revoke k.
func Revoke(k *Key) []ledger.Entry {
	all := []ledger.Entry{{Key: entryKey(&k.Digest), Value: encodeOwner(&policy.Caller{ID: k.Owner.ID}, k.Created), State: ledger.Final}}
	if !k.InFile {
		all = append(all, ledger.Entry{Key: indexKey(k.Ref()), State: ledger.Removed})
	}
	return all
}

// Retire marks k as rotated and expiring by end, and returns the entries that record this.
func Retire(k *Key, end time.Time) []ledger.Entry {
	k.Rotated = true
	k.expireBy(end)
	rotation := ledger.Entry{Key: string(binary.BigEndian.AppendUint64([]byte(entryKey(&k.Digest)), uint64(k.Expires.UnixNano())))}
	if k.InFile { // the file may list the key forever
		return []ledger.Entry{rotation}
	}
	rotation.Until = k.Expires.Add(MaxGrace).UnixNano() // outlasts the grace of any rotation that was made while k was valid
	return append(Create(k), rotation)
}

// Has reports whether s knows a key, even an expired one.
func (s Set) Has(d Digest) bool {
	if owner, _ := s.File.Get(d); owner != nil {
		return true
	}
	if s.Ledger.IsEmpty() {
		return false
	}
	_, ok := s.Ledger.Get(entryKey(&d))
	return ok
}

// HasOwner reports whether a caller has a key in v. Expired keys count while v retains them, so
// that their owner's buckets do not pass to a token with the same ID.
func HasOwner(v ledger.View, id string) bool {
	if v.IsEmpty() {
		return false
	}
	for range v.Scan(indexPrefix + id + separator) {
		return true
	}
	return false
}

func entryKey(d *Digest) string { return keyPrefix + string(d[:]) }

func indexKey(r Ref) string { return indexPrefix + r.ID + separator + string(r.Name[:]) }

// readLedger completes k from the entries of its digest.
func (k *Key) readLedger(v ledger.View) {
	for e := range v.Scan(entryKey(&k.Digest)) {
		if len(e.Key) == keyLength+endLength {
			k.Rotated = true
			k.expireBy(time.Unix(0, int64(binary.BigEndian.Uint64([]byte(e.Key[keyLength:])))))
			return
		}
		k.Revoked = k.Revoked || e.State != ledger.Live
		if k.Owner == nil {
			k.Owner, k.Created = decodeOwner(e.Value)
			if e.Until != 0 && !k.Revoked {
				k.Expires = time.Unix(0, e.Until)
			}
		}
	}
}

func (s Set) namedInLedger(n Name) (_ Key, ok bool) {
	for e := range s.Ledger.Scan(keyPrefix + string(n[:])) {
		if len(e.Key) >= keyLength {
			return s.Get(Digest([]byte(e.Key[len(keyPrefix):keyLength])))
		}
	}
	return Key{}, false
}

func refsFrom(v ledger.View, from Ref) iter.Seq[Ref] {
	return func(yield func(Ref) bool) {
		for e := range v.From(indexKey(from)) {
			rest, ok := strings.CutPrefix(e.Key, indexPrefix)
			if !ok {
				return
			}
			if id, name, _ := strings.Cut(rest, separator); len(name) == len(Name{}) && !yield(Ref{id, Name([]byte(name))}) {
				return
			}
		}
	}
}

// encodeOwner returns these fields: the creation time (Unix seconds, base 36), ID, tier,
// organization, and each attribute's name and value.
func encodeOwner(c *policy.Caller, created time.Time) string {
	fields := []string{"", c.ID, c.Tier, c.Org}
	if !created.IsZero() {
		fields[0] = strconv.FormatInt(created.Unix(), 36)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Attributes)) {
		fields = append(fields, name, c.Attributes[name])
	}
	return strings.TrimRight(strings.Join(fields, separator), separator)
}

func decodeOwner(value string) (_ *policy.Caller, created time.Time) {
	value = strings.Clone(value) // or a retained ID would pin a whole ledger page
	next := func() (field string) {
		field, value, _ = strings.Cut(value, separator)
		return field
	}
	if seconds, err := strconv.ParseInt(next(), 36, 64); err == nil {
		created = time.Unix(seconds, 0)
	}
	c := &policy.Caller{ID: next(), Tier: next(), Org: next()}
	if value != "" {
		c.Attributes = map[string]string{}
	}
	for value != "" {
		name := next()
		c.Attributes[name] = next()
	}
	return c, created
}
