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
	fetchTimeout     = 5 * time.Second
	minFetchInterval = 5 * time.Second // for on-demand fetches
	maxRequestWait   = 2 * time.Second
	initialBackoff   = time.Second
	maxBackoff       = 30 * time.Second
)

// A fetcher fetches a JWKS periodically, after failures, and on demand for unknown keys. On-demand
// fetches are throttled, because anyone can forge such tokens.
type fetcher struct {
	url       string
	refresh   time.Duration
	client    *http.Client
	now       func() time.Time
	logger    *slog.Logger
	useKeySet func([]byte) error

	wake chan struct{} // capacity 1; requests a fetch

	mu           sync.Mutex
	nextOnDemand time.Time     // guarded by mu
	done         chan struct{} // guarded by mu; closed when the pending fetch ends; nil if none
}

func newFetcher(url string, refresh time.Duration, c Config, use func([]byte) error) *fetcher {
	if refresh == 0 {
		refresh = 5 * time.Minute
	}
	f := &fetcher{
		url: url, refresh: refresh, client: c.Client, now: c.Now, logger: c.Logger, useKeySet: use,
		wake: make(chan struct{}, 1), done: make(chan struct{}), // run begins with a fetch
	}
	return f
}

// newClient returns the default for Config.Client.
func newClient() *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, MaxIdleConns: 1, IdleConnTimeout: time.Minute,
			TLSHandshakeTimeout: fetchTimeout, MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) > 3 || via[0].URL.Scheme == "https" && r.URL.Scheme != "https" {
				return errors.New("too many redirects, or a redirect away from https")
			}
			return nil
		},
	}
}

func (f *fetcher) run(ctx context.Context) error {
	backoff := initialBackoff
	for {
		wait := f.refresh - rand.N(f.refresh/10+1) // jitter
		if err := f.fetch(ctx); err != nil {
			if ctx.Err() != nil {
				return nil //nolint:nilerr // ctx was canceled
			}
			f.logger.Warn("cannot fetch the JWKS; keeping the previous keys", "err", err)
			wait, backoff = min(wait, backoff), min(2*backoff, maxBackoff)
		} else {
			backoff = initialBackoff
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

// fetch fetches once and wakes waiting requests.
func (f *fetcher) fetch(ctx context.Context) error {
	f.mu.Lock()
	if f.done == nil {
		f.done = make(chan struct{})
	}
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.nextOnDemand = f.now().Add(minFetchInterval)
		close(f.done)
		f.done = nil
		select {
		case <-f.wake: // served by this fetch
		default:
		}
	}()
	b, err := f.download(ctx)
	if err != nil {
		return err
	}
	return f.useKeySet(b)
}

func (f *fetcher) download(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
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

// waitForFetch joins or, unless throttled, starts a fetch. It reports whether the fetch ended
// within maxRequestWait and before ctx.
func (f *fetcher) waitForFetch(ctx context.Context) bool {
	f.mu.Lock()
	if f.done == nil {
		if f.now().Before(f.nextOnDemand) {
			f.mu.Unlock()
			return false
		}
		f.done = make(chan struct{})
		select {
		case f.wake <- struct{}{}:
		default: // unreachable: fetch drains wake when it clears done
		}
	}
	round := f.done
	f.mu.Unlock()
	timer := time.NewTimer(maxRequestWait)
	defer timer.Stop()
	select {
	case <-round:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}
