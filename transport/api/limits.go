package api

import (
	"fmt"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
)

// maxLimits bounds the cache. A typical service uses only a few limits.
const maxLimits = 1024

// A limitText is a limit with its canonical text.
type limitText struct {
	limit bucket.Limit
	text  string
}

// limitCache parses limits and caches the valid ones. It is safe for concurrent use.
type limitCache struct {
	mu    sync.RWMutex
	texts map[string]limitText       // by the text that callers sent; guarded by mu
	specs map[bucket.Limit]limitText // guarded by mu
}

func newLimitCache() *limitCache {
	return &limitCache{texts: make(map[string]limitText), specs: make(map[bucket.Limit]limitText)}
}

func (ls *limitCache) parse(at checkIndex, text string) (limitText, error) {
	ls.mu.RLock()
	known, ok := ls.texts[text]
	ls.mu.RUnlock()
	if ok {
		return known, nil
	}
	l, err := bucket.ParseLimit(text)
	if err != nil {
		return limitText{}, fmt.Errorf("%s: %w", at.fieldName("limit"), err)
	}
	known = limitText{limit: l, text: l.String()}
	cacheLimit(&ls.mu, ls.texts, text, known)
	return known, nil
}

// validate checks l, which a caller sent as numbers.
func (ls *limitCache) validate(at checkIndex, l bucket.Limit) (limitText, error) {
	ls.mu.RLock()
	known, ok := ls.specs[l]
	ls.mu.RUnlock()
	if ok {
		return known, nil
	}
	if err := l.Validate(); err != nil {
		return limitText{}, fmt.Errorf("%s: %w", at.fieldName("limit_spec"), err)
	}
	known = limitText{limit: l, text: l.String()}
	cacheLimit(&ls.mu, ls.specs, l, known)
	return known, nil
}

// cacheLimit adds v to m, which mu guards. It clears a full m, so a flood of distinct limits costs
// only reparsing.
func cacheLimit[K comparable](mu *sync.RWMutex, m map[K]limitText, k K, v limitText) {
	mu.Lock()
	defer mu.Unlock()
	if len(m) >= maxLimits {
		clear(m)
	}
	m[k] = v
}

func missingLimit(at checkIndex) error {
	return fmt.Errorf(`%w: %s is missing; expected a limit such as "100/s burst 200"`, failure.ErrRequest, at.fieldName("limit"))
}
