package identity

import (
	"crypto/sha256"
	"net/http"
)

// Long-lived connections recheck their API key in the key file and in the ledger, the replicated
// store of keys created or revoked at run time.

// KeyDigest returns the digest of r's valid API key, if any.
func (f *Finder) KeyDigest(r *http.Request) (digest [sha256.Size]byte, ok bool) {
	for i := range f.sources {
		s := &f.sources[i]
		if secret, _ := s.secret(r); s.keys && secret != "" { // Caller reports malformed credentials
			sum := digestOf(secret)
			if c, _ := f.keys.owner(&sum); c != nil {
				return sum, true
			}
		}
	}
	return digest, false
}

// RecheckKey returns an error wrapping ErrCredentials if the key has expired or was revoked or
// removed. Absence from an untrusted (possibly stale) Config.Ledger does not count. It does not
// block.
func (f *Finder) RecheckKey(digest [sha256.Size]byte) error {
	if f.keys == nil {
		return errUnknownKey
	}
	c, err := f.keys.owner(&digest)
	if c == nil && err == nil && f.keys.ledger.Distrust() == nil {
		return errUnknownKey
	}
	return err
}
