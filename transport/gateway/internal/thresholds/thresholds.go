// Package thresholds reports once in the whole fleet that a key has spent a share of its budget.
//
// A request only marks its keys. Once a second, the gateway asks the holders for the levels of the marked keys, in which spending and
// reservations are apart. A key stays marked while it has reservations, so a settlement that arrives late is seen too. All gateways
// that see a threshold reached try to take the only token of a bucket that is named after it. The one that gets the token reports.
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
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/internal/webhook"
	"github.com/noriahq/noria/transport/internal/override"
	"github.com/noriahq/noria/transport/metrics/figures"
)

const (
	checkEvery = time.Second     // interval between checks of the marked keys
	checkWait  = 5 * time.Second // timeout of a check of one batch
	markFor    = time.Minute     // the longest time for which a key stays marked after its last request
	refusalFor = 5 * time.Second // the time for which a refusal counts, so that settlements which are under way arrive
	maxMarked  = 100_000         // further keys are not marked; their next request tries again
	maxClaims  = 16              // claims at the same time
	maxCounted = 200             // limits with counters of their own
)

// A Watcher reports the thresholds of a policy. Its methods are safe for concurrent use.
type Watcher struct {
	node    *cluster.Node
	webhook *webhook.Sender
	logger  *slog.Logger
	rules   atomic.Pointer[rules]
	claims  *fleetstate.Once

	checking  chan struct{} // has an element during a check
	unchecked atomic.Uint64

	mu     sync.Mutex
	marked map[string]mark    // by key; guarded by mu
	fired  map[counter]uint64 // guarded by mu
}

// rules are the policy in force.
type rules struct {
	*admit.Version
	limits map[string]*policy.Limit // those with thresholds, by stored name
}

// A mark schedules checks of a key. It has no amount, because a grant may have changed that since the request began.
type mark struct {
	caller    *policy.Caller // of the last request; nil for one without identity
	refused   int64          // the largest cost that was refused, or 0
	refusedAt time.Time
	until     time.Time
}

// A budget is a marked key under the amount in force.
type budget struct {
	mark
	key    string
	limit  *policy.Limit
	amount bucket.Limit
}

// A counter has the labels of a count of reports. The zero value stands for all limits beyond maxCounted.
type counter struct {
	limit   string
	percent int
}

// New returns a watcher without a policy, which reports to node, to the webhook and to the log. The node may be nil as long as
// no policy has thresholds.
func New(node *cluster.Node, to *webhook.Sender, logger *slog.Logger) *Watcher {
	w := &Watcher{node: node, webhook: to, logger: logger, checking: make(chan struct{}, 1), marked: map[string]mark{}}
	w.claims = fleetstate.NewOnce(node)
	w.Use(&admit.Version{Policy: &policy.Policy{}})
	return w
}

// Use replaces the thresholds and the webhook by those of v.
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
			fired[c] = w.fired[c] // a counter exists before its first report, or Prometheus would miss that one
		}
	}
	w.fired = fired
	w.rules.Store(&rules{v, limits})
	w.webhook.Use(v.Policy.Webhook)
}

// Mark schedules checks of r's key, if its limit has thresholds. Call it after the request r of the given caller was charged or
// refused. Its settlement may still be under way. Mark does not block.
func (w *Watcher) Mark(r *bucket.Request, caller *policy.Caller, isRefused bool) {
	limits := w.rules.Load().limits
	if len(limits) == 0 || limits[policy.LimitOf(r.Key)] == nil {
		return
	}
	m := mark{caller: caller, until: time.Now().Add(markFor)}
	if isRefused && r.Cost <= r.Limit.Burst {
		m.refused, m.refusedAt = r.Cost, time.Now()
	}
	w.addMark(r.Key, m)
}

// addMark marks key. If it has a mark already, the two are merged.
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
	if other.refused > m.refused {
		m.refused, m.refusedAt = other.refused, other.refusedAt
	}
	w.marked[key] = m
}

// Run checks the marked keys and sends the webhooks until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	var children sync.WaitGroup
	defer children.Wait()
	children.Go(func() { w.webhook.Run(ctx) })
	tick := time.NewTicker(checkEvery)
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

// Flush checks the marked keys and gives each webhook a last attempt. It blocks until that is done or ctx ends. Run must be running.
func (w *Watcher) Flush(ctx context.Context) {
	w.checkMarked(ctx)
	w.webhook.Flush(ctx)
}

// checkMarked checks all marked keys, after any check that is under way.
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

// budgetsOf returns the budgets of those of the given marked keys that have a quota with thresholds.
func (r *rules) budgetsOf(keys []string, marked map[string]mark) (all []budget) {
	for _, key := range keys {
		b := budget{mark: marked[key], key: key, limit: r.limits[policy.LimitOf(key)]}
		if b.limit == nil || !strings.HasPrefix(key, b.limit.KeyPrefix()) { // the policy has changed
			continue
		}
		if b.amount = r.AmountOf(b.limit, key, b.caller); override.IsQuota(b.amount) && b.amount.Window != bucket.Sliding { // it has no periods
			all = append(all, b)
		}
	}
	return all
}

// checkBatch checks the given budgets. It marks a key again if a holder does not answer, or if a settlement is still to come.
func (w *Watcher) checkBatch(ctx context.Context, batch []budget) {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	keys := make([]bucket.Match, len(batch))
	for i := range batch {
		keys[i] = bucket.Match{Key: batch[i].key, Limit: batch[i].amount}
	}
	levels, _ := w.node.Levels(ctx, keys) // after an error all levels are missing
	now := time.Now()
	var checks errgroup.Group
	checks.SetLimit(maxClaims)
	for i := range batch {
		checks.Go(func() error {
			b := &batch[i]
			level, isKnown := levels[b.key]
			isChecked := isKnown && w.checkBudget(ctx, now, b, level)
			if isChecked && now.Sub(b.refusedAt) >= refusalFor { // a busy key may stay marked for good
				b.refused = 0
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
	_ = checks.Wait() // no check returns an error
}

// checkBudget reports the thresholds that b has reached and that no gateway has claimed. It returns false if a claim is undecided.
func (w *Watcher) checkBudget(ctx context.Context, now time.Time, b *budget, level bucket.Level) (isChecked bool) {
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
