package llm

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
)

// A TokenCache remembers the token counts of texts, because each turn of a conversation repeats the
// earlier ones. It stores no text, and takes 4 MiB from its first use. A count serves only the caller
// whose request had the text, so timing reveals nothing about other callers' prompts. The zero value
// is empty, and safe for concurrent use.
type TokenCache struct {
	once    sync.Once
	seed    maphash.Seed    // secret, so that callers cannot construct collisions
	entries []atomic.Uint64 // the high bits of a key, and then the count. The low bits are the index
}

// countBits is the size of an entry's count, and of its index.
const (
	countBits = 19
	countMask = 1<<countBits - 1
)

// A cachedCounter counts the tokens of one caller's texts.
type cachedCounter struct {
	cache *TokenCache // nil to count every text
	salt  uint64
}

// counterFor accepts a nil c.
func (c *TokenCache) counterFor(caller string, t Tokenizer) cachedCounter {
	if c == nil || caller == "" || t == Chars {
		return cachedCounter{}
	}
	c.once.Do(func() { c.seed, c.entries = maphash.MakeSeed(), make([]atomic.Uint64, 1<<countBits) })
	return cachedCounter{c, maphash.String(c.seed, caller) + uint64(t)}
}

// count returns the remembered count of raw, or else that of tokenize. A new entry replaces any other in its place.
func (c cachedCounter) count(raw []byte, tokenize func() (int64, bool)) (tokens int64, ok bool) {
	if c.cache == nil {
		return tokenize()
	}
	key := maphash.Comparable(c.cache.seed, [2]uint64{c.salt, maphash.Bytes(c.cache.seed, raw)})
	entry := &c.cache.entries[key&countMask]
	if e := entry.Load(); e&^countMask == key&^countMask {
		return int64(e & countMask), true
	}
	if tokens, ok = tokenize(); ok && tokens <= countMask {
		entry.Store(key&^countMask | uint64(tokens))
	}
	return tokens, ok
}
