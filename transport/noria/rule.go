package noria

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

// Unlimited is the limit of a tier or plan to which a Rule does not apply. A block still stops its keys.
const Unlimited = "unlimited"

// A Rule limits HTTP requests and gRPC calls. Fleet.NewMiddleware applies it.
//
// Its functions are called concurrently. They see a gRPC call as a POST whose path is the full
// method name, with the call's context, metadata as headers, and peer address.
type Rule struct {
	// Name names the rule in responses and metrics, and separates its buckets from those of other
	// rules. Required.
	Name string

	// Limit is a limit such as "100/m", "100/s burst 200", "quota 1000 per day" or "concurrency 5".
	// A concurrency slot is held until the handler returns. Required.
	Limit string

	// Key selects the bucket: ByIP, ByHashedHeader, or your own function, which may read the user
	// from r.Context(). Default: all requests share one bucket.
	//
	// Do not use r.URL.Path, which gives each spelling of a path its own bucket. Use r.Pattern
	// and r.PathValue in a route's own middleware; they are incomplete before routing. With chi and
	// echo, decode the values, which may still be escaped.
	//
	// If its error wraps ErrUnauthenticated, the response is 401 or UNAUTHENTICATED. Such requests
	// count toward the Limit of each rule whose Key is ByIP, in separate buckets.
	Key KeyFunc

	// When reports whether the rule applies to r, which may not be authenticated. Default: always.
	//
	// Do not select an HTTP route by path or method, because other spellings may reach its handler.
	// Wrap that handler in its own Middleware instead.
	When func(r *http.Request) bool

	// Cost returns how much of the limit r takes. A negative result fails the request with 500.
	// Default: 1.
	Cost func(r *http.Request) int64

	// Tiers has other limits, or Unlimited, by the tier that Tier returns. Other tiers get Limit, and
	// are logged once unless they are "". All requests with one key should have the same tier,
	// because they share a bucket. Set both fields or neither.
	Tiers map[string]string
	Tier  func(r *http.Request) string

	// LimitOf returns key's limit, Unlimited, or "" for Limit. Use it instead of Tiers for plans in
	// a database. It is called for each request, so cache its results. If a key's limit changes, its
	// spend is kept. An error is logged and yields 503 or UNAVAILABLE, except under FailOpen.
	LimitOf func(ctx context.Context, key string) (string, error)

	// OnOutage decides while the key's holder is unreachable: PerProcess, FailOpen, FailClosed, or
	// Share, the default.
	OnOutage Outage

	// Sync makes each request wait until its charge is replicated, so that a crash forgets nothing.
	// That is the default for a quota or a limit with a ban. Async saves that round trip, and a crash
	// forgets about the last 20 ms. That is the default for other limits. Set at most one.
	Sync, Async bool

	// DryRun makes the rule count requests without rejecting any; see Fleet.OnDryRun.
	DryRun bool
}

// An Outage is what a Rule does while a key's holder is unreachable: before the node has joined,
// without a quorum, or once a check has timed out.
type Outage = bucket.OnLost

// The behaviors in an outage.
const (
	// PerProcess applies the whole limit in each instance, to buckets that start full. N instances
	// may thus admit N times the limit. The cluster is not charged for that afterward.
	PerProcess Outage = problem.PerProcess

	// Share gives each instance a share of the refill, so the limit holds. A share starts empty, so
	// even a first-time caller gets 429 until it has refilled. Under sliding windows, bans and the
	// current period of a quota, Share acts as FailClosed. Until the node has joined, it acts as
	// PerProcess, except under a quota.
	Share = bucket.Share

	FailOpen   = bucket.Allow // admit every request
	FailClosed = bucket.Deny  // reject every request with 503 or UNAVAILABLE
)

// A parsedRule is a valid Rule. The zero bucket.Limit stands for Unlimited.
type parsedRule struct {
	Rule
	limit bucket.Limit
	tiers map[string]bucket.Limit
}

func (r Rule) parse() (p parsedRule, err error) {
	switch {
	case r.Name == "":
		return p, errors.New(`the name is empty; use a name such as "user"`)
	case (r.Tier == nil) != (len(r.Tiers) == 0):
		return p, errors.New("only one of Tier and Tiers is set; set both or neither")
	case r.Tier != nil && r.LimitOf != nil:
		return p, errors.New("both Tiers and LimitOf are set; use only one")
	case r.Sync && r.Async:
		return p, errors.New("both Sync and Async are set; use only one")
	case r.OnOutage > PerProcess:
		return p, fmt.Errorf("OnOutage is %d; expected PerProcess, Share, FailOpen or FailClosed", r.OnOutage)
	}
	r.Tiers = maps.Clone(r.Tiers)
	p = parsedRule{Rule: r, tiers: map[string]bucket.Limit{}}
	if p.limit, err = bucket.ParseLimit(r.Limit); err != nil {
		return p, err
	}
	for tier, text := range r.Tiers {
		if p.tiers[tier], err = p.parseOverride(text); err != nil {
			return p, fmt.Errorf("tier %q: %w", tier, err)
		}
	}
	return p, nil
}

// parseOverride parses a limit that replaces p.limit for some keys.
func (p *parsedRule) parseOverride(text string) (bucket.Limit, error) {
	if text == Unlimited {
		return bucket.Limit{}, nil
	}
	l, err := bucket.ParseLimit(text)
	deniesAll := l.Window == bucket.DenyAll || p.limit.Window == bucket.DenyAll
	if err == nil && !deniesAll && (l.Window == bucket.Concurrency) != (p.limit.Window == bucket.Concurrency) {
		err = fmt.Errorf("only one of %q and the rule's Limit %q is a concurrency limit; use separate rules", text, p.Limit)
	}
	return l, err
}

// lookUpLimit returns the limit that LimitOf gives key.
func (p *parsedRule) lookUpLimit(ctx context.Context, key string) (bucket.Limit, error) {
	text, err := p.LimitOf(ctx, key)
	if err != nil || text == "" {
		return p.limit, err
	}
	return p.parseOverride(text)
}

// request returns the request for cost tokens from key's bucket.
func (p *parsedRule) request(key string, limit bucket.Limit, cost int64) bucket.Request {
	r := bucket.Request{Key: Key(p.Name, key), Limit: limit, Cost: cost, OnLost: p.OnOutage}
	if p.Sync {
		r.Durability = bucket.Sync
	} else if p.Async {
		r.Durability = bucket.Async
	}
	if p.DryRun {
		r.OnLost = bucket.Allow // it rejects nothing, so it need not wait for a holder
	}
	return r
}

// blockRequest returns the request with which to block key, or to find its block. Any rate serves
// where limit supports no blocks.
func (p *parsedRule) blockRequest(key string, limit bucket.Limit) bucket.Request {
	if limit == (bucket.Limit{}) {
		limit = p.limit
	}
	if limit.Window == bucket.DenyAll {
		limit = bucket.MustParseLimit("1/s")
	}
	return p.request(key, limit, 0)
}
