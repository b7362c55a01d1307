package redis

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
)

// A keySpace names the buckets of one connection's keys, which may have any length and any bytes.
type keySpace struct {
	database uint64

	// text packs several short names into one allocation. Code that keeps a key beyond the end of its request must copy
	// it, as everywhere else.
	text strings.Builder
}

const (
	// keyPiece is the size of a piece of memory for several keys. A key of more than longKey bytes gets memory of its
	// own.
	keyPiece = 256
	longKey  = 64

	// derivedPrefix begins the name of each bucket that is not named by its key alone.
	derivedPrefix = "noria:redis:"
)

// bucketOf returns the name of key's bucket. In database 0 a valid name stays as it is, so that other ports share the
// bucket. The exception is a key that begins with derivedPrefix: it could be the name of another key's bucket.
func (k *keySpace) bucketOf(key []byte) string {
	switch {
	case k.database != 0 || len(key) == 0 || len(key) > bucket.MaxKey || !utf8.Valid(key) || bytes.HasPrefix(key, []byte(derivedPrefix)):
		return k.derive(key)
	case len(key) > longKey:
		return string(key)
	}
	if k.text.Cap()-k.text.Len() < len(key) {
		k.text.Reset()
		k.text.Grow(keyPiece)
	}
	was := k.text.Len()
	k.text.Write(key)
	return k.text.String()[was:]
}

// derive returns derivedPrefix and the database, followed by a colon and key. If that is no valid name, a number sign
// and the hash of key follow instead.
func (k *keySpace) derive(key []byte) string {
	name := strconv.AppendUint(append(make([]byte, 0, 2*longKey), derivedPrefix...), k.database, 10)
	if len(name)+1+len(key) <= bucket.MaxKey && utf8.Valid(key) {
		return string(append(append(name, ':'), key...))
	}
	sum := sha256.Sum256(key)
	return string(base64.RawURLEncoding.AppendEncode(append(name, '#'), sum[:]))
}
