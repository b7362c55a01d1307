package noria

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/ring"
)

// ErrNoRule means that a Middleware has no rule with the given name.
var ErrNoRule = errors.New("no such rule")

// Usage is the state of one key under one Rule.
type Usage struct {
	// Limit is the key's limit, such as "100/m", or Unlimited. With Rule.Tiers, it is the limit of the
	// key's last request, or Rule.Limit if the key has no spend.
	Limit string `json:"limit"`

	// Remaining is how many tokens or slots are left. It is 0 while the key is blocked, or unlimited.
	Remaining int64 `json:"remaining"`

	// ResetAfter is the time until an idle key has its whole limit again. It is the maximum Duration
	// for a quota that never refills.
	ResetAfter time.Duration `json:"reset_after_ns"`

	// Blocked reports whether the key is blocked or banned.
	Blocked bool `json:"blocked"`
}

// Usage returns key's state under the named rule, and charges nothing. key is what the rule's Key
// returns; for ByIP it may be any address, and for ByHashedHeader it is HashValue of the header.
//
// With Rule.Tiers, the key's holder searches its keys, which suits a support page but not every
// request. Like Reset and Block, it fails if this instance has not joined, or cannot reach the holder.
// Errors may also wrap ErrNoRule, or that of Rule.LimitOf.
func (m *Middleware) Usage(ctx context.Context, rule, key string) (Usage, error) {
	a, key, err := m.find(rule, key)
	if err != nil {
		return Usage{}, err
	}
	limit, err := a.currentLimit(ctx, key)
	if err != nil {
		return Usage{}, fmt.Errorf("find the limit under rule %q: %w", rule, err)
	}
	if limit == (bucket.Limit{}) {
		return Usage{Limit: Unlimited, Blocked: a.requestIfBlocked(ctx, key).Key != ""}, nil
	}
	r := a.request(key, limit, 0)
	r.OnLost = bucket.Deny
	d, err := a.fleet.check(ctx, r)
	if err == nil && d.Degraded {
		err = failure.ErrUndecided
	}
	if err != nil {
		return Usage{}, fmt.Errorf("read the usage under rule %q: %w", rule, err)
	}
	return Usage{Limit: limit.String(), Remaining: d.Remaining, ResetAfter: d.ResetAfter, Blocked: d.Banned}, nil
}

// Reset gives key its whole limit under the named rule, and lifts its block or ban, at all
// instances. Keys are as for Usage.
func (m *Middleware) Reset(ctx context.Context, rule, key string) error {
	a, key, err := m.find(rule, key)
	if err != nil {
		return err
	}
	if a.isByAddress {
		if err := a.fleet.Reset(ctx, Key(a.Name, key)+failedCredentials); err != nil {
			return err
		}
	}
	return a.fleet.Reset(ctx, Key(a.Name, key))
}

// Block makes the named rule reject key at all instances, whatever its tier, for d or until Reset.
// Keys are as for Usage. A block lapses during an outage if the rule is PerProcess or FailOpen, or the
// key is Unlimited.
//
// It fails for a dry run or a concurrency limit, which cannot block.
func (m *Middleware) Block(ctx context.Context, rule, key string, d time.Duration) error {
	a, key, err := m.find(rule, key)
	if err != nil {
		return err
	}
	if a.DryRun {
		return fmt.Errorf("%w: rule %q is a dry run, which rejects nothing; block the key under another rule", errors.ErrUnsupported, rule)
	}
	// A smaller limit would forget some of the key's spend, but that must not prevent the block.
	limit, _ := a.currentLimit(ctx, key)
	r := a.blockRequest(key, limit)
	if err := a.fleet.Block(ctx, r, d); err != nil || !a.isByAddress {
		return err
	}
	r.Key += failedCredentials
	return a.fleet.Block(ctx, r, d)
}

// find returns the named rule, and key as that stores it: ByIP maps an IPv6 address to its network.
func (m *Middleware) find(name, key string) (_ *activeRule, stored string, _ error) {
	i := slices.IndexFunc(m.rules, func(a *activeRule) bool { return a.Name == name })
	if i < 0 {
		return nil, "", fmt.Errorf("%w: %q", ErrNoRule, name)
	}
	a := m.rules[i]
	if a.fleet.serving() == nil { // an action would affect only this process
		return nil, "", fmt.Errorf("%w: this instance is not in the cluster, so use another one; see Fleet.Health", cluster.ErrNotReady)
	}
	if !a.isByAddress {
		return a, key, nil
	}
	address, err := netip.ParseAddr(key)
	if err != nil {
		return nil, "", fmt.Errorf("rule %q is keyed by address: %w", name, err)
	}
	stored, _ = a.Key(&http.Request{RemoteAddr: netip.AddrPortFrom(address, 0).String()}) // ByIP never fails
	return a, stored, nil
}

// currentLimit returns key's limit without a request. The zero Limit means Unlimited.
func (a *activeRule) currentLimit(ctx context.Context, key string) (bucket.Limit, error) {
	if a.LimitOf != nil {
		return a.lookUpLimit(ctx, key)
	}
	node := a.fleet.serving()
	if a.Tier == nil || node == nil {
		return a.limit, nil
	}
	lookup := &cluster.Lookup{Patterns: []store.Pattern{{Prefix: Key(a.Name, key)}}, MaxKeys: 2} // the second counts failed credentials
	all, err := node.Lookup(ctx, func(ring.Member) *cluster.Lookup { return lookup })
	for _, f := range all {
		err = errors.Join(err, f.Err)
		for _, matches := range f.Matches {
			if i := slices.IndexFunc(matches.Keys, func(m store.Match) bool { return m.Key == lookup.Patterns[0].Prefix }); i >= 0 {
				return matches.Keys[i].Limit, nil
			}
		}
	}
	return a.limit, err
}
