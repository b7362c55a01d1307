package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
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
	caller *policy.Caller
	line   int // line of the key's entry in the key file
}

// keys are the API keys of a file.
type keys struct {
	path string
	file *watch.Files
	read atomic.Pointer[keysRead]
}

// keysRead is the content of a key file. It is never changed.
type keysRead struct {
	ring keyRing
	ids  map[string]struct{} // IDs of the callers in ring; nil if hasID is not used

	// ends is set if the file is blank. ring and ids are then those from before, and are valid until that time.
	ends time.Time
}

// blankGrace is the time for which the previous keys stay valid after a key file was found blank. A program that has
// truncated the file can write it meanwhile, and no caller is refused.
const blankGrace = 5 * time.Second

// newKeys reads the key file of a policy. It reuses the callers of the previous keys (the argument others), which may be nil.
// The method hasID works only if withIDs is set.
func newKeys(from policy.Keys, others *keys, withIDs bool) (*keys, error) {
	path := locateFile(from.Dir, from.File)
	k := &keys{path: path}
	if others != nil && others.path == path {
		k.read.Store(others.read.Load()) // parseKeys reuses the callers
	} else {
		k.read.Store(&keysRead{})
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
		k.read.Store(&keysRead{ring: ring, ids: ids})
		return nil
	}, path)
	if err := k.file.Read(); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; noria config hash-key prints what it has", err)
	} else if err != nil {
		return nil, err
	}
	return k, nil
}

// current returns the keys that are valid.
func (k *keys) current() keysRead {
	read := k.read.Load()
	if !read.ends.IsZero() && time.Now().After(read.ends) {
		return keysRead{}
	}
	return *read
}

// owner returns the caller that has the key with the SHA-256 digest, or nil.
func (k *keys) owner(digest *[sha256.Size]byte) *policy.Caller {
	return k.current().ring[*digest].caller
}

// hasID reports whether a caller with an API key has that ID.
func (k *keys) hasID(id string) bool {
	_, ok := k.current().ids[id]
	return ok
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
