package callers

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy/strict"
)

const (
	// adjustmentPrefix starts adjustment keys in the ledger (the replicated settings). The value is
	// the signed amount, plus confirmedMark once applied. Entries expire after adjustmentRetry and
	// are then retained as usual.
	adjustmentPrefix = "j"
	confirmedMark    = " confirmed"

	// adjustmentRetry is how long an unconfirmed adjustment may be retried. Holders remember
	// request IDs longer.
	adjustmentRetry = time.Minute
)

// An adjustment corrects one bucket's spend. It is recorded first so that it is always audited,
// then applied under a request ID, then confirmed.
type adjustment struct {
	key      string // in the ledger
	amount   string // with its sign
	isRefund bool
	request  bucket.Request
}

func (p *planner) planAdjust(ctx context.Context, c *Change, r rule, s *step) error {
	sign := c.Amount[:1]
	number, err := parseGrant(r.unit(), c.Amount[1:])
	switch {
	case p.isBulk:
		return badRequestf("an adjustment must be the only change in its request")
	case c.ID == "":
		return badRequestf("an adjustment requires an id (--id), such as a ticket number, so that a retry counts once")
	case c.Until != "":
		return badRequestf("adjust does not accept an expiry")
	case err != nil || sign != "+" && sign != "-":
		return badRequestf("the adjustment is %q, expected a signed amount of %s, such as -5 to lower spend or +5 to raise it",
			strict.Clip(c.Amount), r.unit())
	}
	a := &adjustment{key: adjustmentPrefix + s.entry.Key(), amount: sign + numberText(r.unit(), number.Burst), isRefund: sign == "-"}
	s.adjustment = a
	isRecorded, isConfirmed, err := a.progress(p.view, p.now, c.ID)
	if err != nil || isConfirmed {
		return err
	}
	sum := sha256.Sum256([]byte(a.key))
	a.request = bucket.Request{ID: fmt.Sprintf("adjust-%x", sum[:16]), Cost: number.Burst, Served: true, Durability: bucket.Sync}
	v := p.service.newClusterQuery()
	level, err := v.findBucket(ctx, selection{r, s.entry.Selector}, &a.request)
	switch {
	case err != nil:
		return err
	case level.SpendingUnknown:
		return incompleteError("the bucket's spend is unknown, so nothing was adjusted: " + strings.Join(v.notes, "; "))
	case !override.IsQuota(a.request.Limit):
		return badRequestf("only a quota has spend to adjust, but %s is %s for %s; use reset to refill it",
			r.name(), level.Amount, callersText(s.entry.Selector))
	case isRecorded: // the level may include the first attempt
		return nil
	}
	after := level.Spent + number.Burst
	if a.isRefund {
		after = level.Spent - number.Burst
	}
	s.before = "spent " + numberText(r.unit(), level.Spent)
	s.after = fmt.Sprintf("spent %s, by adjustment %s of %s", numberText(r.unit(), after), c.ID, a.amount)
	if after < 0 {
		return badRequestf("%s has %s, so %s would make spend negative; use a grant to add credit",
			callersText(s.entry.Selector), s.before, a.amount)
	}
	if most := a.request.Limit.Burst + a.request.Overdraft(); !a.isRefund && after+level.Reserved > most {
		return badRequestf("%s would raise spend above %s, the most that this quota can record; raise the quota first",
			a.amount, numberText(r.unit(), most))
	}
	return nil
}

// findBucket sets q's key and limit from the only bucket of s, and returns its usage.
func (v *clusterQuery) findBucket(ctx context.Context, s selection, q *bucket.Request) (LimitUsage, error) {
	rows, err := v.allRows(ctx, s)
	if err != nil {
		return LimitUsage{}, err
	}
	key, isKnown := s.rule.keyOf(s.parts)
	if len(rows) == 0 {
		if why := v.whyIDIsIdle(s); why != "" { // no request would use a new bucket
			return LimitUsage{}, badRequestf("%s", why)
		}
		rows = []row{{selection: s}}
	} else {
		key, isKnown = rows[0].Key, len(rows) == 1
	}
	if names := s.rule.partNames(); !isKnown || len(s.parts) > len(names) {
		return LimitUsage{}, badRequestf("%s does not select exactly one bucket of %s; specify its key parts %v",
			callersText(s.parts), s.rule.name(), names)
	}
	levels, err := v.measure(ctx, rows, "")
	if err != nil {
		return LimitUsage{}, err
	}
	amount, _ := describe(v.view, v.now, s.rule, rows[0].parts, v.tierOf(rows[0], ""))
	if amount.Burst == 0 { // blocked and unlimited callers keep their spend under the last limit
		amount = rows[0].Limit
	}
	q.Key, q.Limit = key, amount
	return levels[0], nil
}

// progress reports the state of earlier attempts. The error wraps ErrConflict.
func (a *adjustment) progress(v ledger.View, now time.Time, id string) (isRecorded, isConfirmed bool, err error) {
	e, isRecorded := v.Get(a.key)
	amount, isConfirmed := strings.CutSuffix(e.Value, confirmedMark)
	switch {
	case isRecorded && amount != a.amount:
		err = fmt.Errorf("%w: the adjustment %q already exists with the amount %s; use a new ID for a new adjustment",
			ErrConflict, id, amount)
	case isRecorded && !isConfirmed && !e.InForce(now.UnixNano()):
		err = fmt.Errorf("%w: the adjustment %q was interrupted and may have been applied; check noria usage, and use a new ID if it is missing",
			ErrConflict, id)
	}
	return isRecorded, isConfirmed, err
}

func (a *adjustment) run(ctx context.Context, service *Service, s *step) (ChangeResult, error) {
	var isRecorded, isConfirmed bool
	outcome, err := service.amend(ctx, s.entry.Who, func(now time.Time, v ledger.View) (_ ledger.Amendment, err error) {
		if isRecorded, isConfirmed, err = a.progress(v, now, s.entry.ID); isRecorded {
			return ledger.Amendment{}, err
		}
		return a.amendment(now, a.amount, s.record()), nil
	})
	if err != nil {
		return ChangeResult{}, err
	}
	if !isConfirmed {
		if err = a.apply(ctx, service.config.Node); err == nil {
			_, err = service.config.Node.Amend(protocol.WithCallerProbe(context.WithoutCancel(ctx), nil), func(now time.Time, _ ledger.View) (ledger.Amendment, error) {
				return a.amendment(now, a.amount+confirmedMark), nil
			})
		}
		if err != nil {
			return ChangeResult{},
				incompleteError(fmt.Sprintf("the adjustment is recorded but not confirmed; repeat it with the same ID within a minute: %v", err))
		}
	}
	if isRecorded {
		s.warnings = []string{fmt.Sprintf("the adjustment %q has been applied and counts once", s.entry.ID)}
	}
	outcome.Warnings = append(outcome.Warnings, s.warnings...)
	return ChangeResult{Outcome: outcome, Changes: append([]ledger.Record{}, outcome.Records...)}, nil
}

func (a *adjustment) amendment(now time.Time, value string, records ...ledger.Record) ledger.Amendment {
	return ledger.Amendment{
		Entries: []ledger.Entry{{Key: a.key, Value: value, Until: now.Add(adjustmentRetry).UnixNano()}}, Records: records,
	}
}

func (a *adjustment) apply(ctx context.Context, node Node) error {
	if !a.isRefund {
		return node.Charge(ctx, a.request)
	}
	d, err := node.GiveBack(ctx, a.request)
	if err == nil && d.Degraded {
		return errors.New("the refund is not replicated and journaled yet")
	}
	return err
}
