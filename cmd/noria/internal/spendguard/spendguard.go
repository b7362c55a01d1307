// Package spendguard keeps API clients from lowering the spend of a policy's usd limits. They may
// charge such a budget under its own limit, and settle their own reservations. Admin tokens and all
// other keys are not restricted.
package spendguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/lease"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/metrics"
)

// A Node provides the client API's operations, and Amend for audit records.
type Node interface {
	metrics.Limiter
	// Amend writes the change that plan returns to the ledger, the cluster's replicated settings
	// and their audit history.
	Amend(ctx context.Context, plan func(time.Time, ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error)
}

// A Guard is a limiter in front of a Node. Its rejections wrap failure.ErrForbidden. It is safe for concurrent use.
type Guard struct {
	Node    Node // not embedded, so that no operation passes unchecked
	Budgets *Registry

	// Sender returns the name of a request's token, or "" if it has none.
	Sender func(context.Context) (name string, isAdmin bool)

	AllowsResets bool
}

// ExplainUnknown implements metrics.Limiter.
func (g *Guard) ExplainUnknown() string { return g.Node.ExplainUnknown() }

// Status implements metrics.Limiter.
func (g *Guard) Status() cluster.Status { return g.Node.Status() }

// Check implements metrics.Limiter.
func (g *Guard) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := g.confine(ctx, &r); err != nil {
		return bucket.Decision{}, err
	}
	return g.Node.Check(ctx, r)
}

// Drain implements metrics.Limiter.
func (g *Guard) Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := g.confine(ctx, &r); err != nil {
		return bucket.Decision{}, err
	}
	return g.Node.Drain(ctx, r)
}

// CheckLeft implements metrics.Limiter.
func (g *Guard) CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if err := g.confine(ctx, &r); err != nil {
		return bucket.Decision{}, err
	}
	return g.Node.CheckLeft(ctx, r)
}

// Charge implements metrics.Limiter. It always fails, because no client API overdraws a bucket.
func (*Guard) Charge(context.Context, bucket.Request) error { return failure.ErrForbidden }

// Lookup implements metrics.Limiter. It always fails, because a lookup lists the keys of other clients.
func (*Guard) Lookup(context.Context, func(ring.Member) *cluster.Lookup) ([]cluster.LookupResult, error) {
	return nil, failure.ErrForbidden
}

// Scheduler implements metrics.Limiter. It returns nil, because a scheduler charges its node directly.
func (*Guard) Scheduler() *schedule.Service { return nil }

// CheckAll implements metrics.Limiter.
func (g *Guard) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	if slices.ContainsFunc(rs, func(r bucket.Request) bool { return g.Budgets.isBudget(r.Key) }) {
		rs = slices.Clone(rs)
		for i := range rs {
			if err := g.confine(ctx, &rs[i]); err != nil {
				return nil, err
			}
		}
	}
	return g.Node.CheckAll(ctx, rs)
}

// CheckEach implements metrics.Limiter.
func (g *Guard) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	if !slices.ContainsFunc(checks, func(c *cluster.SingleCheck) bool { return g.Budgets.isBudget(c.Request.Key) }) {
		g.Node.CheckEach(ctx, checks)
		return
	}
	for _, c := range checks {
		began := time.Now()
		c.Decision, c.Err = g.Check(ctx, c.Request)
		c.Took = time.Since(began)
	}
}

// Settle implements metrics.Limiter. Another client's reservation of a budget is reported as
// unknown. Not even an admin may clear a budget, because that would be a reset without a record.
func (g *Guard) Settle(ctx context.Context, all ...bucket.Settlement) ([]bucket.Settled, error) {
	if !slices.ContainsFunc(all, func(s bucket.Settlement) bool { return g.Budgets.isBudget(s.Key) }) {
		return g.Node.Settle(ctx, all...)
	}
	scoped := slices.Clone(all)
	for i, s := range all {
		if s.Outcome == bucket.Cleared && g.Budgets.isBudget(s.Key) {
			return nil, forbidden("a settlement cannot clear it; omit the outcome, or use noria limits reset")
		}
		if sender, ok := g.restricts(ctx, s.Key); ok {
			scoped[i].ID = scopedID(sender, s.ID)
		}
	}
	results, err := g.Node.Settle(ctx, scoped...)
	if err != nil || !g.Budgets.mayHaveUnscoped() {
		return results, err
	}
	for i, s := range all {
		if results[i].Known || s.ID == scoped[i].ID || strings.HasPrefix(s.ID, scopedPrefix) {
			continue
		}
		unscoped, err := g.Node.Settle(ctx, s)
		if err != nil {
			return nil, err
		}
		results[i] = unscoped[0]
	}
	return results, nil
}

// GiveBack implements metrics.Limiter.
func (g *Guard) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	if _, ok := g.restricts(ctx, r.Key); ok {
		return bucket.Decision{}, forbidden("a refund requires an admin token; use noria limits adjust")
	}
	return g.Node.GiveBack(ctx, r)
}

// Lend implements metrics.Limiter. It declines to lease a budget, because borrowers return tokens. The
// client then sends checks.
func (g *Guard) Lend(ctx context.Context, borrower string, r lease.Renewal) (lease.Loan, error) {
	if _, ok := g.restricts(ctx, r.Request.Key); ok {
		return lease.Loan{}, cluster.ErrNotLent
	}
	return g.Node.Lend(ctx, borrower, r)
}

// Reset implements metrics.Limiter. It resets a budget only after the history has recorded that.
func (g *Guard) Reset(ctx context.Context, key string) error {
	if !g.Budgets.isBudget(key) {
		return g.Node.Reset(ctx, key)
	}
	return g.audit(ctx, key, "reset", "spent 0.00", func() error { return g.Node.Reset(ctx, key) })
}

// Block implements metrics.Limiter. For a budget it is authorized and recorded like Reset, and its limit
// is restricted as in a check.
func (g *Guard) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	if !g.Budgets.isBudget(r.Key) {
		return g.Node.Block(ctx, r, d)
	}
	if err := cmp.Or(r.CheckBlock(d), g.confine(ctx, &r)); err != nil {
		return err
	}
	return g.audit(ctx, r.Key, "block", "blocked for "+d.String(), func() error { return g.Node.Block(ctx, r, d) })
}

// audit records an action on a budget in the history and then calls do, or returns an error if the sender
// may not take it. If the sender leaves before do succeeds, a second record says so.
func (g *Guard) audit(ctx context.Context, key, action, after string, do func() error) error {
	sender, isAdmin := g.Sender(ctx)
	if !isAdmin {
		if !g.AllowsResets {
			return forbidden(fmt.Sprintf("a %s requires an admin token; use noria limits %[1]s, or start the node with --api-budget-resets",
				action))
		}
		sender = "API client " + cmp.Or(sender, "without a token")
	}
	r := ledger.Record{Who: sender, Action: action, Limit: policy.LimitOf(key), For: keyparts.Show(key), After: after}
	if l, parts := limitOf(g.Budgets.Rules.Current().Policy, key); l != nil {
		r.Limit, r.For = l.Name, cmp.Or(keyparts.Join(parts), "all callers")
	}
	if err := g.record(ctx, r); err != nil {
		return err
	}
	err := do()
	if err != nil && protocol.ConfirmCaller(ctx) != nil {
		r.After = ledger.Abandoned
		return errors.Join(err, g.record(protocol.WithCallerProbe(context.WithoutCancel(ctx), nil), r))
	}
	return err
}

func (g *Guard) record(ctx context.Context, r ledger.Record) error {
	_, err := g.Node.Amend(ctx, func(time.Time, ledger.View) (ledger.Amendment, error) {
		return ledger.Amendment{Records: []ledger.Record{r}}, nil
	})
	if err != nil {
		return fmt.Errorf("record the %s of a budget: %w", r.Action, err)
	}
	return nil
}

// forbidden returns a rejection. It omits the key, because ports log their errors.
func forbidden(reason string) error {
	return fmt.Errorf("%w: the key belongs to a usd limit, so %s", failure.ErrForbidden, reason)
}
