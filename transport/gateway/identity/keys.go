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

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/apikey"
	"github.com/noriahq/noria/transport/watch"
)

// HashKey returns the SHA-256 of an API key in hexadecimal, which stands for the key in a key file. The hash is neither
// salted nor slow, so that a request can be checked in a microsecond. Anybody with the file can therefore guess keys. A
// key of 128 random bits cannot be found in this way; one that a person made up can.
func HashKey(secret string) string {
	sum := digestOf(secret)
	return hex.EncodeToString(sum[:])
}

// digestOf returns the SHA-256 of secret. It hashes secret in pieces, because converting the whole to a []byte would
// allocate.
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

// A keyRing maps the SHA-256 of an API key to its owner. It is never changed. Lookups need not be constant-time, because an
// attacker without the key cannot choose how much of a hash matches.
type keyRing map[[sha256.Size]byte]keyOwner

// A keyOwner is the caller that has a key.
type keyOwner struct {
	caller  *policy.Caller
	line    int32 // line of the key's entry in the key file
	expires expiry
}

// keys are the API keys of a file and of the ledger.
type keys struct {
	path string
	file *watch.Files // nil for none
	read atomic.Pointer[KeyFile]
	none KeyFile // stays empty

	ledger *ledger.Map
	now    func() time.Time
}

// A KeyFile is the content of a key file at one moment. It is never changed, and is safe for concurrent use.
type KeyFile struct {
	ring   keyRing
	ids    map[string]struct{}    // IDs of the callers in ring; nil if hasID is not used
	sorted func() []apikey.Digest // sorts ring at its first call; nil if ring is

	// ends is set if the file is blank. The other fields are then those from before, and are valid until that time.
	ends time.Time
}

// Get returns the owner of the key with the given SHA-256, or nil, and the key's end, or the zero time for never. The owner is
// shared and must not be changed.
func (r *KeyFile) Get(digest [sha256.Size]byte) (owner *policy.Caller, expires time.Time) {
	entry := r.ring[digest]
	return entry.caller, entry.expires.time()
}

// Sorted returns the SHA-256 of each key, in the order of the owners' IDs and then of the hashes. The result is shared and must
// not be changed.
func (r *KeyFile) Sorted() [][sha256.Size]byte {
	if r.sorted == nil {
		return nil
	}
	return r.sorted()
}

// sort returns the result of KeyFile.Sorted for r.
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

// blankGrace is the time for which the previous keys stay valid after a key file was found blank. A program that has
// truncated the file can write it meanwhile, and no caller is refused.
const blankGrace = 5 * time.Second

// newKeys returns the API keys of c, and reads the key file if there is one. It reuses the callers of c.Before. The method hasID
// works only if withIDs is set.
func newKeys(c Config, withIDs bool) (*keys, error) {
	k := &keys{ledger: c.Ledger, now: c.Now}
	k.read.Store(&k.none)
	if c.Identities.Keys.File == "" {
		return k, nil
	}
	path := locateFile(c.Identities.Keys.Dir, c.Identities.Keys.File)
	k.path = path
	if c.Before != nil && c.Before.keys != nil && c.Before.keys.path == path {
		k.read.Store(c.Before.keys.read.Load()) // parseKeys reuses the callers
	}
	k.file = watch.New(maxKeyFile, func(contents [][]byte) error {
		before := *k.read.Load()
		ring, err := parseKeys(path, contents[0], before.ring)
		if errors.Is(err, errBlank) {
			if before.ends.IsZero() {
				before.ends = time.Now().Add(blankGrace)
			}
			k.read.Store(&before)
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
		k.read.Store(&KeyFile{ring: ring, ids: ids, sorted: sync.OnceValue(ring.sort)})
		return nil
	}, path)
	if err := k.file.Read(); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; generate its entries with noria config hash-key", err)
	} else if err != nil {
		return nil, err
	}
	return k, nil
}

// current returns the keys of the file.
func (k *keys) current() *KeyFile {
	read := k.read.Load()
	if !read.ends.IsZero() && time.Now().After(read.ends) {
		return &k.none
	}
	return read
}

// all returns the keys of the file and of the ledger.
func (k *keys) all() apikey.Set { return apikey.Set{Ledger: k.ledger.View(), File: k.current()} }

// owner returns the caller that has the key with the SHA-256 digest. It returns an error if that key has ended, and neither if
// it is unknown.
func (k *keys) owner(digest *apikey.Digest) (*policy.Caller, error) {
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

// hasID reports whether a caller with an API key has that ID.
func (k *keys) hasID(id string) bool {
	_, ok := k.current().ids[id]
	return ok || apikey.HasOwner(k.ledger.View(), id)
}

// CallerByID returns the caller of a valid API key with the given ID, from the key file or the ledger. If several keys have that
// ID, the one with the lowest hash counts. The result is shared and must not be changed.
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

// KeyOf returns the public name of r's API key and the ID of its owner, even if the key is revoked or expired. It authenticates
// nobody. Of several keys, the first valid one counts. Both results are "" for an unknown key, which may be somebody's password.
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

// KeyFile returns the content of the key file, which is empty if there is none. It includes keys that the ledger has revoked.
func (f *Finder) KeyFile() *KeyFile {
	if f.keys == nil {
		return &KeyFile{}
	}
	return f.keys.current()
}

// locateFile returns the path of a file that a policy in dir names. A relative path is relative to dir, or to the working
// directory if the file exists only there.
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
