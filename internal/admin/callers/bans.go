package callers

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
)

// A ban rejects all requests of a key for a time after it exceeds its limit. Strikes count its
// recent bans, and lengthen the next one.

// A block is a manual ban of one bucket. It is recorded first so that it is always audited.
type block struct {
	node    Node
	request bucket.Request
	until   time.Time
}

func (p *planner) planBlock(ctx context.Context, r rule, s *step) error {
	const useDeny = "set the amount deny instead"
	b, selector := &block{node: p.service.config.Node, until: s.entry.Until}, s.entry.Selector
	names := r.partNames()
	inexact := badRequestf("a block requires exactly the key parts %v of %s; to block several buckets, %s", names, r.name(), useDeny)
	switch {
	case p.isBulk:
		return badRequestf("a block must be the only change in its request")
	case b.until.IsZero() || b.until.Sub(p.now) > bucket.MaxBan:
		return badRequestf("a block requires an expiry (--until) within %d days, such as 1h; to block for longer, %s",
			int(bucket.MaxBan/day), useDeny)
	case len(selector) != len(names) && !slices.ContainsFunc(selector, isID): // an ID may replace several parts
		return inexact
	}
	level, err := p.service.newClusterQuery().findBucket(ctx, selection{r, selector}, &b.request)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(level.Parts, func(p keyparts.Part) bool { return !slices.Contains(selector, p) }) {
		return inexact
	}
	if level.Size == 0 && level.Amount != unlimited {
		return badRequestf("%s already denies %s", r.name(), callersText(selector))
	}
	if level.Size == 0 || b.request.Limit.Window == bucket.Concurrency {
		return badRequestf("%s is %s for %s, which does not support blocks; %s", r.name(), level.Amount, callersText(selector), useDeny)
	}
	p.amounts(ctx, r, s) // warns of an unknown ID
	b.request.Durability = bucket.Sync
	s.block, s.before, s.after = b, "not banned", bannedText(b.until)
	if level.SpendingUnknown {
		s.before = "no known ban"
	}
	if end := level.BannedUntil; end != nil {
		s.before = bannedText(*end)
		if end.After(b.until) {
			s.after = s.before
			s.warnings = append(s.warnings, "a block does not shorten a ban; reset the limit for this caller first")
		}
	}
	return nil
}

// apply applies b, which may be nil.
func (b *block) apply(ctx context.Context) error {
	if b == nil {
		return nil
	}
	if err := b.node.Block(ctx, b.request, max(time.Until(b.until), time.Millisecond)); err != nil {
		return incompleteError(fmt.Sprintf("the block is recorded but not confirmed, so repeat it: %v", err))
	}
	return nil
}

func bannedText(until time.Time) string {
	return "banned until " + until.Round(time.Second).UTC().Format(time.RFC3339)
}

// dropsBan reports whether to, which replaces from, counts requests but lacks the ban of from.
func dropsBan(from, to bucket.Limit) bool { return from.HasBan() && to.Burst > 0 && !to.HasBan() }

func warnDroppedBan(r rule, current []tierAmount, s *step) {
	for _, a := range current {
		configured, _ := r.amountFor(a.tier)
		for _, from := range []bucket.Limit{a.amount, configured} {
			if to := s.entry.Amount; dropsBan(from, to) {
				to.Ban, to.Queue = from.Ban, 0 // a ban excludes a queue
				s.warnings = append(s.warnings, fmt.Sprintf("this override turns off new bans under %s for %s; to keep them, set %q",
					r.name(), callersText(s.entry.Selector), amountText(r.unit(), to)))
				return
			}
		}
	}
}

func (u *LimitUsage) setPenalty(p store.Penalty, now time.Time) {
	// A quota that never refills exempts for longer than the strikes last.
	if u.Left <= 0 && u.Amount != unlimited && p.ExemptFor > p.BannedFor+time.Second && p.ExemptFor <= p.StrikesFor {
		u.RejectedUntil = new(now.Add(p.ExemptFor).Round(time.Second))
	}
	if p.BannedFor > 0 && u.Amount != unlimited { // requests of an unlimited caller never reach the bucket
		u.Left, u.BannedUntil = 0, new(now.Add(p.BannedFor).Round(time.Second))
	}
	if p.Strikes > 0 {
		u.Strikes, u.StrikesUntil = p.Strikes, new(now.Add(p.StrikesFor).Round(time.Second))
	}
}

// HasPenalty reports whether u has a ban or strikes.
func (u LimitUsage) HasPenalty() bool { return u.BannedUntil != nil || u.Strikes > 0 }

// bansText returns an audit record suffix for the bans in levels, or "".
func bansText(levels []LimitUsage) string {
	switch banned := slices.DeleteFunc(slices.Clone(levels), func(u LimitUsage) bool { return u.BannedUntil == nil }); {
	case len(banned) == 0:
		return ""
	case len(levels) == 1:
		return ", " + bannedText(*banned[0].BannedUntil)
	default:
		return fmt.Sprintf(", %d banned", len(banned))
	}
}
