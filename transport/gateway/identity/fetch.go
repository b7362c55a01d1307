package identity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

const (
	fetchWait = 5 * time.Second  // a fetch is canceled after this time
	askEvery  = 5 * time.Second  // minimum time after a fetch before a token may trigger another
	askWait   = 2 * time.Second  // a request waits this long for a fetch at most
	firstWait = time.Second      // before the first retry of a failed fetch; doubles with each further failure
	lastWait  = 30 * time.Second // the longest wait before a retry
)

// A fetcher fetches a key set periodically, soon after a failure, and when a token has an unknown key. Anybody can make
// up such tokens, so they trigger a fetch at most once in askEvery.
type fetcher struct {
	url       string
	refresh   time.Duration
	client    *http.Client
	now       func() time.Time
	logger    *slog.Logger
	useKeySet func([]byte) error

	wake chan struct{} // has a buffer of 1; a value requests a fetch

	mu      sync.Mutex
	nextAsk time.Time     // guarded by mu: when a token may trigger a fetch again
	round   chan struct{} // guarded by mu: closed at the end of the requested or running fetch; nil if there is none
}

// newFetcher returns a fetcher that passes the content of url to the function use.
func newFetcher(url string, refresh time.Duration, c Config, use func([]byte) error) *fetcher {
	if refresh == 0 {
		refresh = 5 * time.Minute
	}
	f := &fetcher{
		url: url, refresh: refresh, client: c.Client, now: c.Now, logger: c.Logger, useKeySet: use,
		wake: make(chan struct{}, 1), round: make(chan struct{}), // run begins with a fetch
	}
	return f
}

// newClient returns the default for Config.Client.
func newClient() *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, MaxIdleConns: 1, IdleConnTimeout: time.Minute,
			TLSHandshakeTimeout: fetchWait, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) > 3 || via[0].URL.Scheme == "https" && r.URL.Scheme != "https" {
				return errors.New("too many redirects, or a redirect away from https")
			}
			return nil
		},
	}
}

// run fetches until ctx ends.
func (f *fetcher) run(ctx context.Context) error {
	again := firstWait
	for {
		wait := f.refresh - rand.N(f.refresh/10+1) // spreads the requests of nodes that started together
		if err := f.fetch(ctx); err != nil {
			if ctx.Err() != nil {
				return nil //nolint:nilerr // ctx was canceled
			}
			f.logger.Warn("cannot fetch the JWKS; keeping the previous keys", "err", err)
			wait, again = min(wait, again), min(2*again, lastWait)
		} else {
			again = firstWait
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-f.wake:
		case <-ctx.Done():
			timer.Stop()
			return nil
		}
		timer.Stop()
	}
}

// fetch fetches the key set once, and wakes the requests that wait for it.
func (f *fetcher) fetch(ctx context.Context) error {
	f.mu.Lock()
	if f.round == nil {
		f.round = make(chan struct{})
	}
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.nextAsk = f.now().Add(askEvery)
		close(f.round)
		f.round = nil
		select {
		case <-f.wake: // drops a request for another fetch, because this one has served it
		default:
		}
	}()
	b, err := f.download(ctx)
	if err != nil {
		return err
	}
	return f.useKeySet(b)
}

// download returns the content of f.url.
func (f *fetcher) download(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, f.url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/jwk-set+json, application/json")
	res, err := f.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned status %d", req.URL.Redacted(), res.StatusCode)
	}
	b, err := io.ReadAll(io.LimitReader(res.Body, maxSetBytes+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxSetBytes {
		return nil, fmt.Errorf("%s returned more than %d bytes", req.URL.Redacted(), maxSetBytes)
	}
	return b, nil
}

// waitForFetch waits for a fetch to end and reports whether one did. It requests a fetch if none is running and the last one
// ended at least askEvery ago. It blocks for askWait at most, and returns when ctx ends.
func (f *fetcher) waitForFetch(ctx context.Context) bool {
	f.mu.Lock()
	if f.round == nil {
		if f.now().Before(f.nextAsk) {
			f.mu.Unlock()
			return false
		}
		f.round = make(chan struct{})
		select {
		case f.wake <- struct{}{}:
		default: // cannot happen: fetch empties wake when it sets round to nil
		}
	}
	round := f.round
	f.mu.Unlock()
	timer := time.NewTimer(askWait)
	defer timer.Stop()
	select {
	case <-round:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}
