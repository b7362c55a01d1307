package identity

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/watch"
)

// HashKey returns the hex SHA-256 that represents an API key in a key file. It is unsalted and
// fast, so a check takes a microsecond. Anyone with the file can therefore brute-force human-chosen
// keys, but not 128 random bits.
func HashKey(secret string) string {
	sum := digestOf(secret)
	return hex.EncodeToString(sum[:])
}

// digestOf hashes in chunks to avoid allocating a []byte.
func digestOf(secret string) (sum [sha256.Size]byte) {
	var piece [4 * sha256.BlockSize]byte
	h := sha256.New()
	for len(secret) > 0 {
		n := copy(piece[:], secret)
		h.Write(piece[:n])
		secret = secret[n:]
	}
	h.Sum(sum[:0])
	return sum
}

// A keyRing is an immutable map from key digests to owners. Lookups need not be constant-time,
// because an attacker cannot control how much of a hash matches.
type keyRing map[[sha256.Size]byte]keyOwner

type keyOwner struct {
	caller  *policy.Caller
	line    int32 // in the key file
	expires expiry
}

// A keyStore combines the key file with the ledger, the replicated store of runtime keys.
type keyStore struct {
	path   string
	file   *watch.Files // nil for none
	loaded atomic.Pointer[KeyFile]
	empty  KeyFile

	ledger *ledger.Map
	now    func() time.Time
}

// A KeyFile is an immutable snapshot of a key file, safe for concurrent use.
type KeyFile struct {
	ring   keyRing
	ids    map[string]struct{}    // nil if hasID is unused
	sorted func() []apikey.Digest // computed lazily; nil without a ring

	// graceEnd is set if the file is blank. The previous keys stay valid until then.
	graceEnd time.Time
}

// Get returns a key's owner, or nil, and its expiry, or zero for never. The owner must not be modified.
func (r *KeyFile) Get(digest [sha256.Size]byte) (owner *policy.Caller, expires time.Time) {
	entry := r.ring[digest]
	return entry.caller, entry.expires.time()
}

// Sorted returns all digests, ordered by owner ID and then digest. The result must not be modified.
func (r *KeyFile) Sorted() [][sha256.Size]byte {
	if r.sorted == nil {
		return nil
	}
	return r.sorted()
}

func (r keyRing) sort() []apikey.Digest {
	type listed struct {
		id     string
		digest apikey.Digest
	}
	all := make([]listed, 0, len(r))
	for digest, owner := range r {
		all = append(all, listed{owner.caller.ID, digest})
	}
	slices.SortFunc(all, func(a, b listed) int {
		return cmp.Or(strings.Compare(a.id, b.id), bytes.Compare(a.digest[:], b.digest[:]))
	})
	digests := make([]apikey.Digest, len(all))
	for i := range all {
		digests[i] = all[i].digest
	}
	return digests
}

// blankGrace keeps the previous keys valid while a truncated file is being rewritten.
const blankGrace = 5 * time.Second

// newKeyStore reads the key file, if any. hasID requires withIDs.
func newKeyStore(c Config, withIDs bool) (*keyStore, error) {
	k := &keyStore{ledger: c.Ledger, now: c.Now}
	k.loaded.Store(&k.empty)
	if c.Identities.Keys.File == "" {
		return k, nil
	}
	path := locateFile(c.Identities.Keys.Dir, c.Identities.Keys.File)
	k.path = path
	if c.Before != nil && c.Before.keys != nil && c.Before.keys.path == path {
		k.loaded.Store(c.Before.keys.loaded.Load()) // parseKeys reuses the callers
	}
	k.file = watch.New(maxKeyFile, func(contents [][]byte) error {
		before := *k.loaded.Load()
		ring, err := parseKeys(path, contents[0], before.ring)
		if errors.Is(err, errBlank) {
			if before.graceEnd.IsZero() {
				before.graceEnd = time.Now().Add(blankGrace)
			}
			k.loaded.Store(&before)
			return nil
		}
		if err != nil {
			return err
		}
		var ids map[string]struct{}
		if withIDs {
			ids = make(map[string]struct{}, len(ring))
			for _, owner := range ring {
				ids[owner.caller.ID] = struct{}{}
			}
		}
		k.loaded.Store(&KeyFile{ring: ring, ids: ids, sorted: sync.OnceValue(ring.sort)})
		return nil
	}, path)
	if err := k.file.Read(); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; generate its entries with noria config hash-key", err)
	} else if err != nil {
		return nil, err
	}
	return k, nil
}

func (k *keyStore) current() *KeyFile {
	read := k.loaded.Load()
	if !read.graceEnd.IsZero() && time.Now().After(read.graceEnd) {
		return &k.empty
	}
	return read
}

func (k *keyStore) all() apikey.Set { return apikey.Set{Ledger: k.ledger.View(), File: k.current()} }

// owner returns an error for an expired or revoked key, and nil, nil for an unknown one.
func (k *keyStore) owner(digest *apikey.Digest) (*policy.Caller, error) {
	key, _ := k.all().Get(*digest)
	switch {
	case key.Revoked:
		return nil, errRevokedKey
	case key.Expires.IsZero() || !key.HasExpired(k.now()):
		return key.Owner, nil
	case key.Rotated:
		return nil, errRotatedKey
	}
	return nil, errExpiredKey
}

func (k *keyStore) hasID(id string) bool {
	_, ok := k.current().ids[id]
	return ok || apikey.HasOwner(k.ledger.View(), id)
}

// CallerByID returns the owner of a valid API key, in the file or ledger, with that ID. The lowest
// digest wins. The result must not be modified.
func (f *Finder) CallerByID(id string) (*policy.Caller, bool) {
	if f.keys == nil {
		return nil, false
	}
	now := f.keys.now()
	for key := range f.keys.all().Of(id) {
		if key.IsValid(now) {
			return key.Owner, true
		}
	}
	return nil, false
}

// KeyOf returns the public name and owner ID of r's API key, even if revoked or expired, preferring
// the first valid one. It does not authenticate. Both are "" for an unknown key, which might be a
// password.
func (f *Finder) KeyOf(r *http.Request) (name, owner string) {
	for i := range f.sources {
		s := &f.sources[i]
		secret, _ := s.secret(r) // Caller reports the error
		if secret == "" || !s.keys {
			continue
		}
		if key, ok := f.keys.all().Get(digestOf(secret)); ok {
			name, owner = apikey.NameOf(key.Digest).String(), key.Owner.ID
			if key.IsValid(f.keys.now()) {
				break
			}
		}
	}
	return name, owner
}

// KeyFile returns the key file's contents, including keys that the ledger has revoked. Without a
// file, the result is empty.
func (f *Finder) KeyFile() *KeyFile {
	if f.keys == nil {
		return &KeyFile{}
	}
	return f.keys.current()
}

// locateFile resolves file relative to dir, or to the working directory if it exists only there.
func locateFile(dir, file string) string {
	if dir == "" || filepath.IsAbs(file) {
		return file
	}
	beside := filepath.Join(dir, file)
	if _, err := os.Stat(beside); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(file); err == nil {
			return file
		}
	}
	return beside
}
