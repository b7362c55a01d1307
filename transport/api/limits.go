package api

import (
	"fmt"
	"sync"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
)

// maxLimits is the number of parsed limits that are kept. A service has a handful.
const maxLimits = 1024

// A limitText is a limit with its canonical text, which may differ from the text that the caller sent.
type limitText struct {
	limit bucket.Limit
	text  string
}

// limits parses limits and caches the valid ones, because the same few come with every request. It is safe for
// concurrent use.
type limits struct {
	mu    sync.RWMutex
	texts map[string]limitText       // by the text that callers sent; guarded by mu
	specs map[bucket.Limit]limitText // guarded by mu
}

// newLimits returns an empty cache of limits.
func newLimits() *limits {
	return &limits{texts: make(map[string]limitText), specs: make(map[bucket.Limit]limitText)}
}

// parse returns the limit that text describes.
func (ls *limits) parse(at place, text string) (limitText, error) {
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
func (ls *limits) validate(at place, l bucket.Limit) (limitText, error) {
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

// cacheLimit puts v into m, which mu guards. It empties m when m is full. So a caller that keeps sending new limits cannot
// grow the cache; other callers only have their limits parsed again now and then.
func cacheLimit[K comparable](mu *sync.RWMutex, m map[K]limitText, k K, v limitText) {
	mu.Lock()
	defer mu.Unlock()
	if len(m) >= maxLimits {
		clear(m)
	}
	m[k] = v
}

// missingLimit returns the error for a check without a limit.
func missingLimit(at place) error {
	return fmt.Errorf(`%w: %s is missing; expected a limit such as "100/s burst 200"`, transport.ErrRequest, at.fieldName("limit"))
}
