package identity

import (
	"crypto/sha256"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/policy"
)

const (
	tokenCacheShards = 16
	maxCachedTokens  = 1024 // per map; 32,768 in total
)

// tokenCache caches verified tokens. It is safe for concurrent use.
type tokenCache [tokenCacheShards]tokenCacheShard

// A tokenCacheShard has two generations. A full young map replaces the old one, and hits in the old
// one are promoted.
type tokenCacheShard struct {
	mu         sync.Mutex
	young, old map[[sha256.Size]byte]cachedToken // guarded by mu
}

type cachedToken struct {
	owner   *policy.Caller
	expires time.Time
}

// owner returns nil for an uncached or expired token.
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
	if !now.Before(c.expires) {
		delete(s.young, *digest)
		delete(s.old, *digest)
		return nil
	}
	return c.owner
}

func (k *tokenCache) add(digest *[sha256.Size]byte, owner *policy.Caller, expires time.Time) {
	s := &k[digest[0]%tokenCacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(digest, cachedToken{owner, expires})
}

// put requires s.mu.
func (s *tokenCacheShard) put(digest *[sha256.Size]byte, c cachedToken) {
	if len(s.young) >= maxCachedTokens {
		s.young, s.old = nil, s.young
	}
	if s.young == nil {
		s.young = make(map[[sha256.Size]byte]cachedToken)
	}
	s.young[*digest] = c
}
