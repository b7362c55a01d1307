package metrics

import (
	"cmp"
	"strconv"

	"github.com/noriahq/noria/transport/metrics/figures"
)

// thresholdsTable returns the metrics about the thresholds of budgets.
func thresholdsTable() []Metric {
	of := func(read func(*figures.Thresholds, put)) func(*Moment, put) {
		return func(m *Moment, put put) {
			if m.Thresholds != nil {
				read(m.Thresholds, put)
			}
		}
	}
	return []Metric{
		counters("noria_thresholds_fired_total", "Thresholds of budgets that keys have reached, by limit and percentage. One gateway of the fleet counts each.",
			[]string{"limit", "percent"}, of(func(t *figures.Thresholds, put put) {
				for _, f := range t.Fired {
					put(float64(f.Count), cmp.Or(f.Limit, Other), strconv.Itoa(f.Percent))
				}
			})),
		counters("noria_thresholds_unchecked_total", "Checks of thresholds that were put off until the key's next request, because too many were waiting or no holder answered.",
			nil, of(func(t *figures.Thresholds, put put) { put(float64(t.Unchecked)) })),
		counters("noria_webhooks_total", "Webhooks by result: delivered, dropped for good, or failed for each attempt that did not succeed.",
			[]string{"result"}, of(func(t *figures.Thresholds, put put) {
				put(float64(t.Webhook.Delivered), "delivered")
				put(float64(t.Webhook.Dropped), "dropped")
				put(float64(t.Webhook.Failed), "failed")
			})),
		gauges("noria_webhooks_pending", "Webhooks that are neither delivered nor dropped yet.",
			nil, of(func(t *figures.Thresholds, put put) { put(float64(t.Webhook.Pending)) })),
	}
}
