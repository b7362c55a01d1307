package thresholds

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// A threshold is a percentage of a budget, reported once per period. Gateways race for a claim, the
// only token of a shared bucket, and the winner reports. An amount is the key's effective quota,
// and a plan is its compiled form.

// hasReached reports whether spent reaches a threshold.
//
// Budgets are rarely spent exactly, so a rejection also counts as 100%. With less than half spent,
// though, the request is just too large and must not use up the period's only report.
func (b *budget) hasReached(percent int, spent int64) bool {
	size, p := b.amount.Burst, int64(percent)
	if percent == 100 && spent+b.rejectedCost > size && 2*spent >= size {
		return true
	}
	return spent >= size/100*p+(size%100*p+99)/100 // size*p could overflow
}

// describe builds a threshold report. Its ID must be stable across releases, or an upgrade would
// repeat reports.
func (b *budget) describe(now time.Time, percent int, level store.Level) telemetry.Threshold {
	l, key, amount := b.limit, b.key, b.amount
	resets := periodEnd(amount, now, level.Full)
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %s", percent, amount.Burst, resets.Unix(), key))
	parts, _ := l.AppendParts([]keyparts.Part{}, key)
	format := func(n int64) string { return strconv.FormatInt(n, 10) }
	if l.Unit == policy.USD {
		format = money.Format
	}
	return telemetry.Threshold{
		ID: fmt.Sprintf("thr_%x", sum[:16]), Limit: l.Name, Key: parts, Percent: percent, Resets: resets, Shadow: l.Shadow,
		Unit: l.Unit.String(), Spent: format(level.Spent), Budget: format(amount.Burst),
		Refused: percent == 100 && level.Spent < amount.Burst,
	}
}

// periodEnd returns the exact end of the period with the given time left on the holder's clock, or
// zero if the quota never refills. The local clock alone could pick the wrong period.
func periodEnd(amount bucket.Limit, now time.Time, left time.Duration) time.Time {
	if amount.Window == bucket.None {
		return time.Time{}
	}
	_, shortest, _ := amount.Supply()
	within := now.Add(left - shortest/4).UTC()
	plan, err := bucket.NewPlan(amount, within)
	if err != nil { // this node lacks the time zone
		return now.Add(left).Round(time.Minute).UTC()
	}
	var b bucket.Bucket
	return within.Add(b.Take(0, plan, 1).ResetAfter)
}

// claimEnd returns a claim's expiry, or zero for never. It outlasts the period, so late claims still lose.
func claimEnd(amount bucket.Limit, end time.Time) time.Time {
	if end.IsZero() {
		return end
	}
	_, shortest, _ := amount.Supply()
	return end.Add(min(max(shortest, markTTL), time.Hour))
}

func (w *Watcher) report(now time.Time, t *telemetry.Threshold) {
	w.node.AddThreshold(*t)
	w.logger.Info("threshold reached", "id", t.ID, "limit", t.Limit, "key", keyparts.Join(t.Key), "percent", t.Percent,
		"spent", t.Spent, "budget", t.Budget, "unit", t.Unit, "refused", t.Refused)
	w.count(counter{t.Limit, t.Percent})
	body, err := json.Marshal(payload{"budget.threshold_reached", now.UTC().Truncate(time.Millisecond), t})
	if err != nil {
		w.logger.Error("webhook dropped", "id", t.ID, "err", err)
		return
	}
	w.webhook.Send(t.ID, body)
}

// A payload is the body of a webhook.
type payload struct {
	Type      string               `json:"type"`
	Timestamp time.Time            `json:"timestamp"`
	Data      *telemetry.Threshold `json:"data"`
}

func (w *Watcher) count(c counter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, isCounted := w.fired[c]; !isCounted {
		c = counter{}
	}
	w.fired[c]++
}
