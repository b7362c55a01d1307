package upstream

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/ratelog"
)

// warnEvery spaces the warnings about an upstream whose failing check changes its cause.
const warnEvery = time.Minute

// A checkResult is the outcome of one health check.
type checkResult struct {
	status int    // 0 without a response
	cause  string // why it failed; never has the URL's path, which may be a credential
}

func (r checkResult) passed() bool { return r.status/100 == 2 }

// A healthChecker checks one upstream, and logs what changes.
type healthChecker struct {
	pool     *Pool
	upstream int

	loggedStatus int
	loggedAt     time.Time
}

// watchHealth checks the health of all upstreams periodically until ctx ends. Without health checks,
// it only discards the results under an earlier policy.
func (p *Pool) watchHealth(ctx context.Context) {
	var all sync.WaitGroup
	for i, u := range p.all {
		if p.Route.Health.Path == "" {
			u.unhealthy.Store(false)
			continue
		}
		c := &healthChecker{pool: p, upstream: i}
		all.Go(func() { c.run(ctx) })
	}
	all.Wait()
}

func (c *healthChecker) run(ctx context.Context) {
	tick := time.NewTicker(c.pool.Route.Health.Interval)
	defer tick.Stop()
	for {
		result := c.check(ctx)
		if ctx.Err() != nil {
			return
		}
		c.record(time.Now(), result)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (c *healthChecker) check(ctx context.Context) checkResult {
	timeout := c.pool.Route.Health.Timeout
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := c.pool.NewCheck(ctx, c.pool.all[c.upstream])
	if err != nil {
		return checkResult{cause: err.Error()}
	}
	res, err := c.pool.all[c.upstream].transport.RoundTrip(r)
	if err != nil && ctx.Err() != nil {
		return checkResult{cause: fmt.Sprintf("no response within health.timeout (%v)", timeout)}
	}
	if err != nil {
		return checkResult{cause: causeOf(err)}
	}
	defer res.Body.Close()
	_, _ = io.CopyN(io.Discard, res.Body, 64<<10) // allows the connection to be reused
	return checkResult{status: res.StatusCode, cause: "status " + strconv.Itoa(res.StatusCode)}
}

// causeOf describes a transport's error for the log. An invalid response may echo the request's path.
func causeOf(err error) string { return ratelog.Redact(err.Error()) }

func (c *healthChecker) record(now time.Time, result checkResult) {
	c.pool.prober.onCheck(c.upstream, result.status)
	route, u := c.pool.Route.Name, c.pool.all[c.upstream]
	wasFailing := u.unhealthy.Swap(!result.passed())
	switch {
	case result.passed():
		if wasFailing {
			c.pool.Logger.Info("upstream health changed", "route", route, "upstream", u.id(), "well", true)
		}
	case !wasFailing || c.loggedAt.IsZero() || result.status != c.loggedStatus && now.Sub(c.loggedAt) >= warnEvery:
		c.loggedStatus, c.loggedAt = result.status, now
		c.pool.Logger.Warn("upstream health changed", "route", route, "upstream", u.id(), "well", false, "cause", result.cause)
	}
}
