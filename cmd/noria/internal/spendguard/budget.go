package spendguard

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// restricts reports whether a non-admin is accessing a budget, and returns the sender's name.
func (g *Guard) restricts(ctx context.Context, key string) (sender string, ok bool) {
	if !g.Budgets.isBudget(key) {
		return "", false
	}
	sender, isAdmin := g.Sender(ctx)
	return sender, !isAdmin
}

const scopedPrefix = "api-"

// scopedID namespaces id by sender, so clients cannot name each other's reservations.
func scopedID(sender, id string) string {
	if id == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(sender + " " + id)) // token names have no spaces
	return fmt.Sprintf("%s%x", scopedPrefix, sum[:16])
}

// confine changes r so that it can only add to a budget's spend, or returns an error.
func (g *Guard) confine(ctx context.Context, r *bucket.Request) error {
	sender, ok := g.restricts(ctx, r.Key)
	if !ok {
		return nil
	}
	v := g.Budgets.Rules.Current()
	l, parts := limitOf(v.Policy, r.Key)
	if l == nil {
		return forbidden("a check requires an admin token, or a node whose policy has that limit")
	}
	isCounted := false
	for _, tier := range tiersOf(v, l, parts) {
		amount := v.AmountOf(l, r.Key, &policy.Caller{Tier: tier})
		if amount.Burst == 0 {
			continue
		}
		isCounted = true
		if !refillsAlike(amount, r.Limit) {
			return forbidden(fmt.Sprintf("a check must use its limit, %q in billionths of a dollar, or an admin token", amount))
		}
	}
	if !isCounted {
		return forbidden("a check requires an admin token while the caller is blocked or unlimited")
	}
	// The policy sets the durability, and ColdStart: the bucket's level after its state is lost.
	r.ID, r.Durability, r.ColdStart = scopedID(sender, r.ID), l.Durability, l.ColdStart
	return nil
}

// refillsAlike reports whether switching from own to other preserves spend. Quotas may differ in size.
func refillsAlike(own, other bucket.Limit) bool {
	if own.Tokens == 0 && own.Window != bucket.Sliding {
		own.Burst = other.Burst
	}
	return own == other
}

// limitOf returns the limit of key, or nil, and the key's parts.
func limitOf(p *policy.Policy, key string) (*policy.Limit, []keyparts.Part) {
	for _, l := range p.Limits {
		if l.Unit == policy.USD && strings.HasPrefix(key, l.KeyPrefix()) {
			if parts, ok := l.AppendParts(nil, key); ok {
				return l, parts
			}
		}
	}
	return nil, nil
}

// tiersOf returns the possible tiers of a bucket's callers.
func tiersOf(v *admit.Version, l *policy.Limit, parts []keyparts.Part) []string {
	tiers := append(l.Tiers(), "")
	for _, p := range parts {
		switch p.Name {
		case keyparts.Tier:
			return []string{p.Value}
		case "identity.id":
			if c, ok := v.Callers.CallerByID(p.Value); ok {
				tiers = []string{c.Tier}
			}
		}
	}
	return tiers
}
