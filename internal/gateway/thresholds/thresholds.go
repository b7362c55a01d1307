// Package thresholds reports, once per cluster, that a key has spent a share of its budget.
//
// Requests only mark their keys. Every second, the gateway queries the holders for the marked keys'
// spend, excluding reservations. Keys with reservations stay marked, to catch late settlements.
// Gateways race for the only token of a per-threshold bucket, and the winner reports.
package thresholds

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/webhook"
	"github.com/noriahq/noria/internal/policy"
)

const (
	checkInterval = time.Second
	checkTimeout  = 5 * time.Second // per batch
	markTTL       = time.Minute     // after the key's last request
	rejectionTTL  = 5 * time.Second // lets in-flight settlements arrive
	maxMarked     = 100_000         // further keys wait for their next request
	maxClaims     = 16              // concurrent
	maxCounted    = 200             // limits with counters of their own
)

// A Watcher reports the thresholds of a policy. Its methods are safe for concurrent use.
type Watcher struct {
	node    *cluster.Node
	webhook *webhook.Sender
	logger  *slog.Logger
	rules   atomic.Pointer[rules]
	claims  *fleetstate.Once

	checking  chan struct{} // held during a check
	unchecked atomic.Uint64

	mu     sync.Mutex
	marked map[string]mark    // by key; guarded by mu
	fired  map[counter]uint64 // guarded by mu
}

type rules struct {
	*admit.Version
	limits map[string]*policy.Limit // those with thresholds, by stored name
}

// A mark schedules checks of a key. It omits the amount, which a grant may change.
type mark struct {
	caller       *policy.Caller // of the last request; nil for one without identity
	rejectedCost int64          // the largest, or 0
	rejectedAt   time.Time
	until        time.Time
}

// A budget is a marked key with its current amount.
type budget struct {
	mark
	key    string
	limit  *policy.Limit
	amount bucket.Limit
}

// A counter holds metric labels. The zero value covers limits beyond maxCounted.
type counter struct {
	limit   string
	percent int
}

// New returns a watcher that reports to node, the webhook and the log. node may be nil while no
// policy has thresholds.
func New(node *cluster.Node, to *webhook.Sender, logger *slog.Logger) *Watcher {
	w := &Watcher{node: node, webhook: to, logger: logger, checking: make(chan struct{}, 1), marked: map[string]mark{}}
	w.claims = fleetstate.NewOnce(node)
	w.Use(&admit.Version{Policy: &policy.Policy{}})
	return w
}

// Use applies v's thresholds and webhook.
func (w *Watcher) Use(v *admit.Version) {
	w.mu.Lock()
	defer w.mu.Unlock()
	limits, fired := map[string]*policy.Limit{}, map[counter]uint64{}
	for _, l := range v.Policy.Limits {
		for _, percent := range l.Thresholds {
			c := counter{l.Name, percent}
			limits[l.StoredName()] = l
			if len(limits) > maxCounted {
				c = counter{}
			}
			fired[c] = w.fired[c] // start at zero, or Prometheus would miss the first report
		}
	}
	w.fired = fired
	w.rules.Store(&rules{v, limits})
	w.webhook.Use(v.Policy.Webhook)
}

// Mark schedules checks of r's key if it has thresholds. Call it after r is charged or rejected;
// settlement may be pending. It does not block.
func (w *Watcher) Mark(r *bucket.Request, caller *policy.Caller, isRejected bool) {
	limits := w.rules.Load().limits
	if len(limits) == 0 || limits[policy.LimitOf(r.Key)] == nil {
		return
	}
	m := mark{caller: caller, until: time.Now().Add(markTTL)}
	if isRejected && r.Cost <= r.Limit.Burst {
		m.rejectedCost, m.rejectedAt = r.Cost, time.Now()
	}
	w.addMark(r.Key, m)
}

// addMark merges m with any existing mark.
func (w *Watcher) addMark(key string, m mark) {
	w.mu.Lock()
	defer w.mu.Unlock()
	other, isMarked := w.marked[key]
	if !isMarked && len(w.marked) >= maxMarked {
		w.unchecked.Add(1)
		return
	}
	if other.until.After(m.until) {
		m, other = other, m
	}
	if other.rejectedCost > m.rejectedCost {
		m.rejectedCost, m.rejectedAt = other.rejectedCost, other.rejectedAt
	}
	w.marked[key] = m
}

// Run checks the marked keys and sends the webhooks until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	var children sync.WaitGroup
	defer children.Wait()
	children.Go(func() { w.webhook.Run(ctx) })
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			w.checkMarked(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Flush checks the marked keys and gives each webhook a last attempt, blocking until done or ctx
// ends. It requires Run.
func (w *Watcher) Flush(ctx context.Context) {
	w.checkMarked(ctx)
	w.webhook.Flush(ctx)
}

// checkMarked waits for any running check first.
func (w *Watcher) checkMarked(ctx context.Context) {
	select {
	case w.checking <- struct{}{}:
		defer func() { <-w.checking }()
	case <-ctx.Done():
		return
	}
	w.mu.Lock()
	marked := w.marked
	w.marked = map[string]mark{}
	w.mu.Unlock()
	for keys := range slices.Chunk(slices.Collect(maps.Keys(marked)), cluster.MaxLevels) {
		w.checkBatch(ctx, w.rules.Load().budgetsOf(keys, marked))
	}
}

// budgetsOf selects the keys whose quota has thresholds.
func (r *rules) budgetsOf(keys []string, marked map[string]mark) (all []budget) {
	for _, key := range keys {
		b := budget{mark: marked[key], key: key, limit: r.limits[policy.LimitOf(key)]}
		if b.limit == nil || !strings.HasPrefix(key, b.limit.KeyPrefix()) { // the policy has changed
			continue
		}
		// it has no periods
		if b.amount = r.AmountOf(b.limit, key, b.caller); override.IsQuota(b.amount) && b.amount.Window != bucket.Sliding {
			all = append(all, b)
		}
	}
	return all
}

// checkBatch re-marks keys with an unresponsive holder or a pending settlement.
func (w *Watcher) checkBatch(ctx context.Context, batch []budget) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	keys := make([]store.Match, len(batch))
	for i := range batch {
		keys[i] = store.Match{Key: batch[i].key, Limit: batch[i].amount}
	}
	levels, _ := w.node.Levels(ctx, keys) // empty on error
	now := time.Now()
	var checks errgroup.Group
	checks.SetLimit(maxClaims)
	for i := range batch {
		checks.Go(func() error {
			b := &batch[i]
			level, isKnown := levels[b.key]
			isChecked := isKnown && w.checkBudget(ctx, now, b, level)
			if isChecked && now.Sub(b.rejectedAt) >= rejectionTTL { // a busy key may stay marked forever
				b.rejectedCost = 0
			}
			switch {
			case isChecked && level.Reserved == 0:
			case now.Before(b.until):
				w.addMark(b.key, b.mark)
			case !isChecked:
				w.unchecked.Add(1)
			}
			return nil
		})
	}
	_ = checks.Wait() // always nil
}

// checkBudget claims and reports reached thresholds. It returns false if the holder of a
// threshold's bucket did not respond.
func (w *Watcher) checkBudget(ctx context.Context, now time.Time, b *budget, level store.Level) (isChecked bool) {
	for _, percent := range b.limit.Thresholds {
		if !b.hasReached(percent, level.Spent) {
			continue
		}
		t := b.describe(now, percent, level)
		isOurs, isDecided := w.claims.Claim(ctx, t.ID, claimEnd(b.amount, t.Resets))
		if !isDecided {
			return false
		}
		if isOurs {
			w.report(now, &t)
		}
	}
	return true
}

// Stats returns the counters.
func (w *Watcher) Stats() figures.Thresholds {
	s := figures.Thresholds{Unchecked: w.unchecked.Load(), Webhook: w.webhook.Stats()}
	w.mu.Lock()
	defer w.mu.Unlock()
	for c, n := range w.fired {
		s.Fired = append(s.Fired, figures.Fired{Limit: c.limit, Percent: c.percent, Count: n})
	}
	return s
}
