package spendguard

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// The ledger keys of a Registry.
const (
	budgetPrefix = "b$"        // followed by the stored name of a usd limit
	unscopedKey  = "bunscoped" // valid while stored data of fa8e2f1a or earlier may have open reservations
)

// Exponential backoff for ledger writes.
const (
	minRetry = 50 * time.Millisecond
	maxRetry = 10 * time.Second
)

// A Registry identifies budget keys. Nodes record their usd limits in the ledger, the cluster's
// replicated settings, so nodes without the policy protect them too. It is safe for concurrent use.
type Registry struct {
	Node  *cluster.Node
	Rules *admit.Rules

	unscopedUntil atomic.Int64 // Unix nanoseconds; the same as in the ledger, if this node has set it
}

// Run records the budgets of each version of the policy, until ctx ends.
func (r *Registry) Run(ctx context.Context) error {
	select {
	case <-r.Node.Ready():
	case <-ctx.Done():
		return nil
	}
	var upgrade []ledger.Entry
	if s := r.Node.Status().State; s != nil && s.PredatesVoters {
		r.unscopedUntil.Store(time.Now().Add(bucket.MaxReserve + store.SettleGrace).UnixNano())
		upgrade = []ledger.Entry{{Key: unscopedKey, Until: r.unscopedUntil.Load()}}
	}
	r.Rules.Follow(ctx, func(ctx context.Context, v *admit.Version) {
		entries := slices.Clone(upgrade)
		for _, l := range v.Policy.Limits {
			if l.Unit == policy.USD {
				entries = append(entries, ledger.Entry{Key: budgetPrefix + l.StoredName()})
			}
		}
		r.record(ctx, entries)
	})
	return nil
}

// record retries adding missing entries until it succeeds or ctx ends.
func (r *Registry) record(ctx context.Context, entries []ledger.Entry) {
	missing := func(_ time.Time, v ledger.View) (ledger.Amendment, error) {
		return ledger.Amendment{Entries: slices.DeleteFunc(slices.Clone(entries), func(e ledger.Entry) bool {
			old, ok := v.Get(e.Key)
			return ok && old.Until >= e.Until
		})}, nil
	}
	for pause := minRetry; len(entries) > 0; pause = min(2*pause, maxRetry) {
		if _, err := r.Node.Amend(ctx, missing); err == nil {
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// isBudget reports whether key belongs to a usd limit of this node's policy, or of any node's.
func (r *Registry) isBudget(key string) bool {
	if !hasBudgetForm(key) {
		return false
	}
	name, own := policy.LimitOf(key), r.Rules.Current().Policy
	if slices.ContainsFunc(own.Limits, func(l *policy.Limit) bool { return l.Unit == policy.USD && l.StoredName() == name }) {
		return true
	}
	isLoading := r.Node.Ledger().IsLoading()
	v := r.Node.Ledger().View()
	if _, ok := v.Get(budgetPrefix + name); ok || isLoading {
		return true
	}
	for range v.Scan(budgetPrefix) {
		return false
	}
	return len(own.Limits) == 0 && r.hasOtherPolicy() // that member may not have recorded its budgets yet
}

func (r *Registry) hasOtherPolicy() bool {
	s := r.Node.Status()
	return slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.Policy != "" && m.Policy != s.Policy })
}

// mayHaveUnscoped reports whether reservations with unscoped IDs may still be open.
func (r *Registry) mayHaveUnscoped() bool {
	now := time.Now().UnixNano()
	e, ok := r.Node.Ledger().View().Get(unscopedKey)
	return now < r.unscopedUntil.Load() || ok && e.InForce(now)
}

// hasBudgetForm reports whether key has the form of a usd limit's keys.
func hasBudgetForm(key string) bool {
	ok := keyparts.IsMoney(key)
	for ok && key != "" {
		_, _, key, ok = keyparts.Cut(key)
	}
	return ok
}
