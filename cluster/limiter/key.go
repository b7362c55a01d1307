package limiter

import (
	"crypto/sha256"
	"encoding/base64"
	"net/netip"
	"strconv"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/keyparts"
)

// Key returns the key of a bucket from parts, which may be any bytes. Each part is preceded by its length, so
// different parts never make equal keys. A part that is long or not UTF-8 is hashed. The keys of up to five parts fit
// in bucket.MaxKey.
func Key(parts ...string) string {
	b := make([]byte, 0, 64)
	for _, p := range parts {
		if len(p) > maxPart || !utf8.ValidString(p) {
			sum := sha256.Sum256([]byte(p))
			b = append(b, '#')
			b = base64.RawURLEncoding.AppendEncode(b, sum[:])
			continue
		}
		b = strconv.AppendInt(b, int64(len(p)), 10)
		b = append(b, ':')
		b = append(b, p...)
	}
	return string(b)
}

// maxPart is the length up to which a part of a key is not hashed. Five such parts fit in a key.
const maxPart = 96

// withClientKey calls change for key. If that is an address whose client counts under another key, it calls change for that too.
func withClientKey(key string, change func(key string) error) error {
	if a, err := netip.ParseAddr(key); err == nil {
		if client := keyparts.ClientAddress(a, 0).String(); client != key {
			if err := change(client); err != nil {
				return err
			}
		}
	}
	return change(key)
}

// bucketKey returns the key of key's bucket.
func (l *Limiter) bucketKey(key string) string {
	if l.config.Name != "" {
		return Key(l.config.Name, key)
	}
	return l.config.Prefix + key
}
