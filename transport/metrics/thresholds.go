package metrics

import (
	"cmp"
	"strconv"

	"github.com/noriahq/noria/internal/figures"
)

// thresholdsTable returns the metrics about alerts that fire when a key has spent a percentage of
// its budget. They read from a Moment, a snapshot of the node.
func thresholdsTable() []Metric {
	of := func(read func(*figures.Thresholds, put)) func(*Moment, put) {
		return func(m *Moment, put put) {
			if m.Thresholds != nil {
				read(m.Thresholds, put)
			}
		}
	}
	return []Metric{
		counters("noria_thresholds_fired_total", "Budget thresholds reached by keys. Each is counted by one gateway in the cluster.",
			[]string{"limit", "percent"}, of(func(t *figures.Thresholds, put put) {
				for _, f := range t.Fired {
					put(float64(f.Count), cmp.Or(f.Limit, Other), strconv.Itoa(f.Percent))
				}
			})),
		counters("noria_thresholds_unchecked_total",
			"Threshold checks deferred until the key's next request, because too many were queued or no holder responded.",
			nil, of(func(t *figures.Thresholds, put put) { put(float64(t.Unchecked)) })),
		counters("noria_webhooks_total", "Webhooks, by result: delivered, dropped (permanently), or failed (counted per attempt).",
			[]string{"result"}, of(func(t *figures.Thresholds, put put) {
				put(float64(t.Webhook.Delivered), "delivered")
				put(float64(t.Webhook.Dropped), "dropped")
				put(float64(t.Webhook.Failed), "failed")
			})),
		gauges("noria_webhooks_pending", "Webhooks not yet delivered or dropped.",
			nil, of(func(t *figures.Thresholds, put put) { put(float64(t.Webhook.Pending)) })),
	}
}
