package gossip

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"
)

// MaxKeys is the largest number of keys in a Keyring.
const MaxKeys = 16

// ErrKey is wrapped by errors about keys that are invalid or missing.
var ErrKey = errors.New("invalid gossip key")

// A Keyring holds the keys that encrypt gossip with AES-GCM. Messages are encrypted with the first key, and accepted
// with any of them. To change the key, first install the new one on all members, then use it on all, and then remove
// the old one from all. A Keyring is safe for concurrent use, also by several Gossips.
type Keyring struct {
	save      func(keys [][]byte) error
	ring      *memberlist.Keyring
	plaintext Plaintext

	mu   sync.Mutex // held while ring is changed
	keys [][]byte   // the keys of ring, never changed in place; guarded by mu
}

// NewKeyring returns a keyring of keys, which must not be empty. The first key encrypts. If save is not nil, the keyring calls it
// before each change with all keys, so that they can be stored for the next run. If save returns an error, the keyring does not
// change. Errors wrap ErrKey.
func NewKeyring(keys [][]byte, save func(keys [][]byte) error) (*Keyring, error) {
	keys, err := checkKeys(keys)
	if err != nil {
		return nil, err
	}
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrKey, err)
	}
	if save == nil {
		save = func([][]byte) error { return nil }
	}
	return &Keyring{save: save, ring: ring, keys: keys}, nil
}

// checkKeys returns keys without duplicates, or an error if they are invalid.
func checkKeys(keys [][]byte) ([][]byte, error) {
	var all [][]byte
	for _, k := range keys {
		if n := len(k); n != 16 && n != 24 && n != 32 {
			return nil, fmt.Errorf("%w: it has %d bytes, expected 16, 24 or 32", ErrKey, n)
		}
		if !containsKey(all, k) {
			all = append(all, bytes.Clone(k))
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%w: no key found", ErrKey)
	}
	if len(all) > MaxKeys {
		return nil, fmt.Errorf("%w: %d keys, expected at most %d", ErrKey, len(all), MaxKeys)
	}
	return all, nil
}

func containsKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// KeyID returns a short name of a key for people: the first 16 hexadecimal digits of its SHA-256, which do not reveal
// the key.
func KeyID(key []byte) string {
	sum := sha256.Sum256(append([]byte("noria gossip key "), key...))
	return hex.EncodeToString(sum[:8])
}

// IDs returns the IDs of the keys, the one in use first.
func (k *Keyring) IDs() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := make([]string, len(k.keys))
	for i, key := range k.keys {
		ids[i] = KeyID(key)
	}
	return ids
}

// Sign returns an HMAC of text by the key in use. It proves to anybody with that key that text comes from a member.
func (k *Keyring) Sign(text []byte) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return signature(k.keys[0], text)
}

// Verify reports whether mac is the result of Sign for text, with any of k's keys.
func (k *Keyring) Verify(text, mac []byte) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.keys, func(key []byte) bool { return hmac.Equal(mac, signature(key, text)) })
}

func signature(key, text []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(text)
	return h.Sum(nil)
}

// Install adds key for decryption only. It does nothing if the key is there already. Errors wrap ErrKey, or come from
// save.
func (k *Keyring) Install(key []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if containsKey(k.keys, key) {
		return nil
	}
	return k.saveAndSet(append(slices.Clone(k.keys), key))
}

// Use makes the key with the given ID the one that encrypts. Errors wrap ErrKey, or come from save.
func (k *Keyring) Use(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	i, err := k.findKey(id)
	if err != nil || i == 0 {
		return err
	}
	rest := slices.Delete(slices.Clone(k.keys), i, i+1)
	return k.saveAndSet(append([][]byte{k.keys[i]}, rest...))
}

// Remove removes the key with the given ID. It does nothing if there is no such key. Removing the key in use is an
// error. Errors wrap ErrKey, or come from save.
func (k *Keyring) Remove(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	i, err := k.findKey(id)
	switch {
	case err != nil:
		return nil // the key is gone already
	case i == 0:
		return fmt.Errorf("%w: %s is in use: switch to another key first", ErrKey, id)
	}
	return k.saveAndSet(slices.Delete(slices.Clone(k.keys), i, i+1))
}

// Reload replaces the keys by the result of load and reports whether they differ. It does not save them, because load
// reads them from where they are stored. Other changes wait until load has returned. Errors wrap ErrKey, or come from
// load; the keys then stay as they are.
func (k *Keyring) Reload(load func() ([][]byte, error)) (changed bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	keys, err := load()
	if err != nil {
		return false, err
	}
	if keys, err = checkKeys(keys); err != nil {
		return false, err
	}
	if slices.EqualFunc(keys, k.keys, bytes.Equal) {
		return false, nil
	}
	return true, k.setKeys(keys)
}

// findKey returns the index of the key with the given ID. k.mu is held.
func (k *Keyring) findKey(id string) (int, error) {
	for i, key := range k.keys {
		if KeyID(key) == id {
			return i, nil
		}
	}
	return 0, fmt.Errorf("%w: no key with id %.16q", ErrKey, id)
}

// saveAndSet saves keys and then uses them. k.mu is held.
func (k *Keyring) saveAndSet(keys [][]byte) error {
	keys, err := checkKeys(keys)
	if err != nil {
		return err
	}
	if err := k.save(keys); err != nil {
		return err
	}
	return k.setKeys(keys)
}

// setKeys uses keys. It adds the new keys before it removes the old ones, so that no needed key is ever absent. k.mu is
// held.
func (k *Keyring) setKeys(keys [][]byte) error {
	for _, key := range keys {
		if err := k.ring.AddKey(key); err != nil {
			return fmt.Errorf("%w: %w", ErrKey, err)
		}
	}
	if err := k.ring.UseKey(keys[0]); err != nil {
		return fmt.Errorf("%w: %w", ErrKey, err)
	}
	for _, old := range k.keys {
		if !containsKey(keys, old) {
			if err := k.ring.RemoveKey(old); err != nil {
				return fmt.Errorf("%w: %w", ErrKey, err)
			}
		}
	}
	k.keys = keys
	return nil
}

// MaxKeyFile is the largest size of a file of keys, in bytes.
const MaxKeyFile = 64 << 10

// ParseKeys parses a file of keys. Each line has one key in base64. The first key encrypts. A line that starts with # is a
// comment. A file without keys is an error. Errors wrap ErrKey and contain the line number, but nothing of the line.
func ParseKeys(b []byte) ([][]byte, error) {
	if len(b) > MaxKeyFile {
		return nil, fmt.Errorf("%w: more than %d bytes", ErrKey, MaxKeyFile)
	}
	var keys [][]byte
	number := 0
	for line := range strings.Lines(string(b)) {
		number++
		text := strings.TrimSpace(line)
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}
		key, err := ParseKey(text)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if containsKey(keys, key) {
			return nil, fmt.Errorf("line %d: %w: duplicate key", number, ErrKey)
		}
		if keys = append(keys, key); len(keys) > MaxKeys {
			return nil, fmt.Errorf("line %d: %w: more than %d keys", number, ErrKey, MaxKeys)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: no key found: expected one base64 key per line", ErrKey)
	}
	return keys, nil
}

// ParseKey parses one key in base64. Errors wrap ErrKey and contain nothing of the key.
func ParseKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.Strict().DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("%w: not base64", ErrKey)
	}
	if n := len(key); n != 16 && n != 24 && n != 32 {
		return nil, fmt.Errorf("%w: it has %d bytes, expected 16, 24 or 32", ErrKey, n)
	}
	return key, nil
}

// FormatKeys returns keys in the format that ParseKeys reads.
func FormatKeys(keys [][]byte) []byte {
	var b []byte
	for _, k := range keys {
		b = base64.StdEncoding.AppendEncode(b, k)
		b = append(b, '\n')
	}
	return b
}
