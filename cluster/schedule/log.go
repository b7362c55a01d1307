package schedule

import (
	"cmp"
	"log/slog"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

func logChanges(log *slog.Logger, scheduler, key string, changes []order.Change) {
	log = log.With("scheduler", scheduler)
	if queue := showParts(strings.TrimPrefix(key, "scheduler/"+scheduler+"/")); queue != "" {
		log = log.With("queue", queue)
	}
	for _, c := range changes {
		upstream, tenant := cmp.Or(c.Name, "(all)"), cmp.Or(showParts(c.Tenant), "(all)")
		log := log
		if c.Model != "" {
			log = log.With("model", c.Model)
		}
		switch c.Kind {
		case order.PauseBegan:
			log.Warn("upstream paused", "upstream", upstream, "tenant", tenant, "cause", c.Cause, "retry_after", c.Duration)
		case order.PauseEnded:
			log.Info("upstream resumed", "upstream", upstream, "tenant", tenant, "cause", c.Cause)
		case order.LimitLowered:
			log.Warn("scheduler limit lowered", "limit", c.Name, "amount", c.Limit.String(), "cause", c.Cause)
		case order.LimitRestored:
			log.Info("scheduler limit restored", "limit", c.Name, "amount", c.Limit.String(), "cause", c.Cause)
		}
	}
}

// showParts decodes the key parts that a policy has encoded, and leaves other text unchanged.
func showParts(parts string) string {
	if text, ok := strings.CutPrefix(keyparts.Show("1:x"+parts), "x: "); ok && parts != "" { // Show expects a name first
		return text
	}
	return parts
}
