package thresholds

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/telemetry"
)

// hasReached reports whether the given spending reaches a threshold of b.
//
// A budget is seldom spent to the last token, so a refused request that needs more than the rest also counts as 100 %. But if less
// than half is spent, the request is too large, and must not use up the only report of the period.
func (b *budget) hasReached(percent int, spent int64) bool {
	size, p := b.amount.Burst, int64(percent)
	if percent == 100 && spent+b.refused > size && 2*spent >= size {
		return true
	}
	return spent >= size/100*p+(size%100*p+99)/100 // size*p could overflow
}

// describe returns the report about a threshold that b has reached. The level is that of now.
//
// All releases have to compute the same ID, or an upgrade would repeat the reports of the period.
func (b *budget) describe(now time.Time, percent int, level bucket.Level) telemetry.Threshold {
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
		Unit: l.Unit.String(), Spent: format(level.Spent), Budget: format(amount.Burst), Refused: percent == 100 && level.Spent < amount.Burst,
	}
}

// periodEnd returns the exact end of the period of amount that, by the holder's clock, has the given time left at now. It returns
// zero for a quota that is never refilled. This node's clock alone could put the spending of one period into the next.
func periodEnd(amount bucket.Limit, now time.Time, left time.Duration) time.Time {
	if amount.Window == bucket.None {
		return time.Time{}
	}
	_, shortest, _ := amount.Supply()
	within := now.Add(left - shortest/4).UTC()
	plan, err := bucket.NewPlan(amount, within)
	if err != nil { // a holder has accepted the amount, but this node lacks its time zone
		return now.Add(left).Round(time.Minute).UTC()
	}
	var b bucket.Bucket
	return within.Add(b.Take(0, plan, 1).ResetAfter)
}

// claimEnd returns when the claim for a period of amount with the given end is forgotten, or zero for never. That is after the
// period, so a claim that arrives late still finds the token gone.
func claimEnd(amount bucket.Limit, end time.Time) time.Time {
	if end.IsZero() {
		return end
	}
	_, shortest, _ := amount.Supply()
	return end.Add(min(max(shortest, markFor), time.Hour))
}

// report publishes t as an event, a line of the log, a count and a webhook.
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

// count counts a report.
func (w *Watcher) count(c counter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, isCounted := w.fired[c]; !isCounted {
		c = counter{}
	}
	w.fired[c]++
}
