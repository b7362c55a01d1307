package gateway

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
)

// A pool is the set of upstreams of one route. It prefers healthy upstreams, and among them the one with the fewest
// running requests.
type pool struct {
	all       []*upstream
	turn      atomic.Uint32 // where the search begins, so that equal upstreams take turns
	transport *connections
}

// An upstream is a server in a pool.
type upstream struct {
	url         *url.URL
	running     atomic.Int64 // number of running requests
	unhealthy   atomic.Bool  // the last health check failed
	pausedUntil atomic.Int64 // end of the pause that the upstream has asked for, in nanoseconds of Unix time
}

// maxRest caps the pause that an upstream can ask for with Retry-After, because the upstream may have meant it for one caller only.
const maxRest = 30 * time.Second

// maxUpstreams is the maximum size of a pool, because the set of tried upstreams is a bit mask in one word.
const maxUpstreams = 64

// newPool returns a pool of the first maxUpstreams of urls.
func newPool(urls []*url.URL) *pool {
	p := &pool{}
	for _, u := range urls[:min(len(urls), maxUpstreams)] {
		p.all = append(p.all, &upstream{url: u})
	}
	return p
}

// pickUpstream returns the index of the upstream for a request, and counts the request there. The mask tried has a bit for
// each upstream that was tried before. Upstreams that were tried or are unhealthy are used only if there is no other.
func (p *pool) pickUpstream(tried uint64) (at int) {
	if len(p.all) == 1 {
		p.all[0].running.Add(1)
		return 0
	}
	turn := p.turn.Load()
	if tried == 0 { // if retries advanced the rotation too, one of two upstreams might get all first attempts
		turn = p.turn.Add(1)
	}
	first, best, now := int(turn%uint32(len(p.all))), -1, time.Now()
	var least int64
	for i := range p.all {
		k := (first + i) % len(p.all)
		if rank := p.all[k].rank(tried&(1<<k) != 0, now); best < 0 || rank < least {
			best, least = k, rank
		}
	}
	p.all[best].running.Add(1)
	return best
}

// rank returns a sort key. Upstreams that were not tried come first, then healthy ones, then those that have not asked
// for a pause, then those with fewer running requests.
func (u *upstream) rank(tried bool, now time.Time) int64 {
	r := min(u.running.Load(), 1<<39)
	if u.pausedUntil.Load() > now.UnixNano() {
		r += 1 << 40
	}
	if u.unhealthy.Load() {
		r += 1 << 41
	}
	if tried {
		r += 1 << 42
	}
	return r
}

// watchHealth checks the health of all upstreams periodically until ctx ends.
func (p *pool) watchHealth(ctx context.Context, s *site, logger *slog.Logger) {
	check := s.route.Health
	tick := time.NewTicker(check.Interval)
	defer tick.Stop()
	for {
		var asking sync.WaitGroup
		for _, u := range p.all {
			asking.Go(func() {
				if was := u.unhealthy.Load(); p.isHealthy(ctx, u, s.route) == was && ctx.Err() == nil {
					u.unhealthy.Store(!was)
					logger.Info("health of an upstream changed", "route", s.route.Name, "upstream", u.url.Redacted(), "well", was)
				}
			})
		}
		asking.Wait()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// isHealthy reports whether u is healthy.
func (p *pool) isHealthy(ctx context.Context, u *upstream, route *policy.Route) bool {
	ctx, cancel := context.WithTimeout(ctx, route.Health.Timeout)
	defer cancel()
	path, query, _ := strings.Cut(route.Health.Path, "?")
	target := u.url.JoinPath(path)
	target.RawQuery = cmp.Or(query, target.RawQuery)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return false
	}
	r.Header.Set("User-Agent", "noria-health")
	if route.UpstreamHost != policy.KeepHost {
		r.Host = route.UpstreamHost
	}
	a, err := p.transport.RoundTrip(r)
	if err != nil {
		return false
	}
	defer a.Body.Close()
	_, _ = io.CopyN(io.Discard, a.Body, 64<<10) // allows the connection to be reused
	return a.StatusCode/100 == 2
}
