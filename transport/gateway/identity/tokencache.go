package identity

import (
	"crypto/sha256"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/policy"
)

const (
	tokenCacheShards = 16
	maxCachedTokens  = 1024 // entries of a map; with 2 maps in each shard, 32,768 tokens in all
)

// tokenCache caches the owners of tokens that were verified. It is safe for concurrent use.
type tokenCache [tokenCacheShards]tokenCacheShard

// A tokenCacheShard caches the tokens whose digest selects it. It has two generations. When the young map is full, it
// replaces the old map, whose entries are dropped. A hit in the old map copies the token to the young one.
type tokenCacheShard struct {
	mu         sync.Mutex
	young, old map[[sha256.Size]byte]cachedToken // guarded by mu
}

// cachedToken is a token that was verified.
type cachedToken struct {
	owner *policy.Caller
	ends  time.Time
}

// owner returns the caller of the token with digest, or nil if the token is not cached or has expired.
func (k *tokenCache) owner(digest *[sha256.Size]byte, now time.Time) *policy.Caller {
	s := &k[digest[0]%tokenCacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.young[*digest]
	if !ok {
		if c, ok = s.old[*digest]; !ok {
			return nil
		}
		s.put(digest, c)
	}
	if !now.Before(c.ends) {
		delete(s.young, *digest)
		delete(s.old, *digest)
		return nil
	}
	return c.owner
}

// add caches owner as the caller of the token with the given digest. The entry expires at the given time.
func (k *tokenCache) add(digest *[sha256.Size]byte, owner *policy.Caller, ends time.Time) {
	s := &k[digest[0]%tokenCacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(digest, cachedToken{owner, ends})
}

// put adds c to the young map. The caller holds s.mu.
func (s *tokenCacheShard) put(digest *[sha256.Size]byte, c cachedToken) {
	if len(s.young) >= maxCachedTokens {
		s.young, s.old = nil, s.young
	}
	if s.young == nil {
		s.young = make(map[[sha256.Size]byte]cachedToken)
	}
	s.young[*digest] = c
}
