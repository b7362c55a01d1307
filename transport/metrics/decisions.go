package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/capability"
)

// Decisions are counted per limit of the policy. Each entry point counts at most MaxLimits limits, because a policy can
// be replaced any number of times. A key is never a label.
const (
	MaxLimits = 200

	AdHoc = "ad-hoc" // a limit that came with its request
	Other = "other"  // limits beyond MaxLimits, and keys whose limit is unknown
)

// Decisions counts the decisions of one node, by entry point, and measures how long they took. An entry point is a port
// or an API. Counting adds about 200 ns to a check, outside the node, because it reads the clock twice. It costs less
// for checks that the node decides together, because the node measures them. It is safe for concurrent use.
type Decisions struct {
	self  string // the node's ID
	took  *prometheus.HistogramVec
	paths [paths]prometheus.Observer
	log   atomic.Pointer[slog.Logger] // nil until LogErrorsTo is called

	mu   sync.Mutex
	ways []*way // guarded by mu
}

// A path is how far a check had to go for its decision.
type path uint8

const (
	local     path = iota // on this node: as the holder, by a lease, or by a cached denial
	forwarded             // on another node
	degraded              // without the holder
	paths
)

func (p path) String() string { return [...]string{"local", "forwarded", "degraded"}[p] }

// NewDecisions returns counters for the node with the ID self.
func NewDecisions(self string) *Decisions {
	d := &Decisions{self: self, took: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: checkDuration, Help: checkDurationHelp,
		Buckets: []float64{1e-6, 5e-6, 25e-6, 50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 100e-3, 250e-3, 500e-3, 1},
		// Where Prometheus supports them it reads native histograms, which are finer and have as many buckets as
		// needed.
		NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
	}, []string{"path"})}
	for p := range d.paths {
		d.paths[p] = d.took.WithLabelValues(path(p).String())
	}
	return d
}

// Describe implements prometheus.Collector.
func (d *Decisions) Describe(to chan<- *prometheus.Desc) { d.took.Describe(to) }

// Collect implements prometheus.Collector. It returns only the durations of checks; a Collector returns the counters.
func (d *Decisions) Collect(to chan<- prometheus.Metric) { d.took.Collect(to) }

// A Limiter decides on requests, and takes tokens back. *cluster.Node is one.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all of rs or of none. It returns one decision for each of rs, in their order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)

	// Settle settles reservations. It returns one Settled for each of s, in their order.
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)

	// Reset forgets the bucket named key: it is full again.
	Reset(ctx context.Context, key string) error

	// Status returns the node's view of itself and of the cluster.
	Status() cluster.Status

	// GiveBack returns r's cost to its bucket.
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// Drain takes r's cost, or as much of it as the bucket has.
	Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// The type way holds the counters of one entry point.
type way struct {
	Limiter
	together capability.BatchChecker // the Limiter as a BatchChecker, or nil if it does not implement that interface
	of       *Decisions
	name     string
	limit    func(key string) string

	tallies atomic.Pointer[map[string]*tally] // by limit; replaced, never changed
	adding  sync.Mutex                        // held while the map in tallies is replaced

	settled [settlements]atomic.Uint64
	given   atomic.Uint64
	failed  sync.Map // from codes to *atomic.Uint64
	logged  sync.Map // has the kinds of errors that were logged
}

var _ capability.Counted = (*way)(nil)

// An outcome is the result for one limit of a request.
type outcome uint8

const (
	allowed   outcome = iota // charged
	denied                   // denied by this limit
	uncharged                // allowed by this limit, but another limit of the same request denied
	outcomes
)

func (o outcome) String() string { return [...]string{"allowed", "denied", "uncharged"}[o] }

// sources is the number of values of bucket.Source.
const sources = int(bucket.FromDegraded) + 1

// A tally counts the decisions of one limit.
type tally struct {
	decided   [outcomes][sources]atomic.Uint64
	undecided atomic.Uint64 // the denials among them that are undecided
}

// A settlement is the result of settling a reservation.
type settlement uint8

const (
	settled settlement = iota
	renewed
	unknown // there was no such reservation, or it had expired
	settlements
)

func (s settlement) String() string { return [...]string{"settled", "renewed", "unknown"}[s] }

// Limiter wraps l with counters for the named entry point. The function limit returns the name of a key's limit, or ""
// if it is unknown. If limit is nil, all limits are counted as AdHoc. A second call with the same name returns the
// first Limiter.
func (d *Decisions) Limiter(name string, l Limiter, limit func(key string) string) Limiter {
	return d.wayIn(name, l, limit)
}

// wayIn returns the entry point with that name, and adds it if there is none.
func (d *Decisions) wayIn(name string, l Limiter, limit func(key string) string) *way {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.ways, func(w *way) bool { return w.name == name }); i >= 0 {
		return d.ways[i]
	}
	w := newWay(name)
	w.Limiter, w.of, w.limit = l, d, limit
	w.together, _ = l.(capability.BatchChecker)
	d.ways = append(d.ways, w)
	return w
}

func newWay(name string) *way {
	w := &way{name: name}
	w.tallies.Store(&map[string]*tally{})
	return w
}

// Check implements Limiter.
func (w *way) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	began := time.Now()
	d, err := w.Limiter.Check(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	if !capability.IsQueued(ctx, &d) {
		w.of.observe(began, w.of.pathOf(&d))
		w.countDecision(&r, &d, true)
	}
	return d, nil
}

// CheckEach decides on each of checks by itself, as Check does. If the Limiter has no CheckEach, the checks are decided
// on one after the other.
func (w *way) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	if w.together == nil {
		for _, c := range checks {
			began := time.Now()
			c.Decision, c.Err = w.Check(ctx, c.Request)
			c.Took = time.Since(began)
		}
		return
	}
	w.together.CheckEach(ctx, checks)
	var t *tally
	for _, c := range checks {
		if c.Err != nil {
			w.countError(c.Err)
			continue
		}
		w.of.paths[w.of.pathOf(&c.Decision)].Observe(c.Took.Seconds())
		if c.Request.Cost == 0 && !c.Decision.Undecided {
			continue // it takes nothing
		}
		if t == nil || w.limit != nil { // if the names of limits are unknown, all keys have the same tally
			t = w.tallyOfKey(c.Request.Key)
		}
		t.record(&c.Decision, true)
	}
}

// CheckLeft is cluster.Node.CheckLeft. If the Limiter lacks that method, it is Check.
func (w *way) CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	l, ok := w.Limiter.(capability.LeftChecker)
	if !ok {
		return w.Check(ctx, r)
	}
	d, err := l.CheckLeft(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.countDecision(&r, &d, true)
	return d, nil
}

// CheckUncounted is Check for requests that do not come from a client.
func (w *way) CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return w.Limiter.Check(ctx, r)
}

// CheckAll implements Limiter.
func (w *way) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	began := time.Now()
	ds, err := w.Limiter.CheckAll(ctx, rs)
	if err != nil {
		w.countError(err)
		return ds, err
	}
	far, all := local, true
	for i := range ds {
		far, all = max(far, w.of.pathOf(&ds[i])), all && ds[i].Allowed
	}
	if !all && !slices.ContainsFunc(ds, func(d bucket.Decision) bool { return !d.Allowed && !capability.IsQueued(ctx, &d) }) {
		return ds, nil
	}
	w.of.observe(began, far)
	for i := range min(len(rs), len(ds)) {
		d := &ds[i]
		if capability.IsQueued(ctx, d) { // another limit denied
			d = &bucket.Decision{Allowed: true, Degraded: d.Degraded, Source: d.Source}
		}
		w.countDecision(&rs[i], d, all)
	}
	return ds, nil
}

// Settle implements Limiter.
func (w *way) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	said, err := w.SettleOwn(ctx, s...)
	if err != nil {
		w.countError(err)
	}
	return said, err
}

// SettleOwn is Settle for an entry point's own reservations. No client gets its error, so that is neither counted nor logged.
func (w *way) SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	said, err := w.Limiter.Settle(ctx, s...)
	if err != nil {
		return said, err
	}
	for i := range min(len(s), len(said)) {
		switch {
		case !said[i].Known:
			w.settled[unknown].Add(1)
		case s[i].Renew > 0:
			w.settled[renewed].Add(1)
		default:
			w.settled[settled].Add(1)
		}
	}
	return said, nil
}

// GiveBack implements Limiter.
func (w *way) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := w.Limiter.GiveBack(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.given.Add(1)
	return d, nil
}

// Charge takes r's cost from its bucket, even if the bucket has less. The error wraps errors.ErrUnsupported if the
// Limiter cannot do so.
func (w *way) Charge(ctx context.Context, r bucket.Request) error {
	l, ok := w.Limiter.(capability.Charger)
	if !ok {
		return fmt.Errorf("charge %T: %w", w.Limiter, errors.ErrUnsupported)
	}
	err := l.Charge(ctx, r)
	if err != nil {
		w.countError(err)
	}
	return err
}

// Look is cluster.Node.Look. The error wraps errors.ErrUnsupported if the Limiter lacks that method.
func (w *way) Look(ctx context.Context, ask func(ring.Member) *cluster.Lookup) ([]cluster.Findings, error) {
	if l, ok := w.Limiter.(capability.Looker); ok {
		return l.Look(ctx, ask)
	}
	return nil, fmt.Errorf("look up buckets in %T: %w", w.Limiter, errors.ErrUnsupported)
}

// Lend is cluster.Node.Lend. The error wraps transport.ErrUnsupported if the Limiter lacks that method.
func (w *way) Lend(ctx context.Context, borrower string, r borrow.Renewal) (borrow.Loan, error) {
	if l, ok := w.Limiter.(capability.Lender); ok {
		return l.Lend(ctx, borrower, r)
	}
	return borrow.Loan{}, fmt.Errorf("%w: this node does not lease tokens to clients", transport.ErrUnsupported)
}

// Block is cluster.Node.Block. The error wraps transport.ErrUnsupported if the Limiter lacks that method.
func (w *way) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	l, ok := w.Limiter.(capability.Blocker)
	if !ok {
		return fmt.Errorf("%w: this node does not block keys", transport.ErrUnsupported)
	}
	err := l.Block(ctx, r, d)
	if err != nil {
		w.countError(err)
	}
	return err
}

// Node implements capability.Wrapper.
func (w *way) Node() *cluster.Node {
	node, _ := capability.Find[*cluster.Node](w.Limiter)
	return node
}

// Drain implements Limiter.
func (w *way) Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	began := time.Now()
	d, err := w.Limiter.Drain(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.of.observe(began, w.of.pathOf(&d))
	w.countDecision(&r, &d, true)
	return d, nil
}

// observe records the duration of a check.
func (d *Decisions) observe(began time.Time, p path) { d.paths[p].Observe(time.Since(began).Seconds()) }

// pathOf returns the path of the check with the decision e.
func (d *Decisions) pathOf(e *bucket.Decision) path {
	switch {
	case e.Degraded:
		return degraded
	case e.Source == bucket.FromHolder && e.Node != "" && e.Node != d.self:
		return forwarded
	}
	return local
}

// countDecision counts e, the decision on r. The argument all is true if every request of the same check was allowed.
// Requests that take nothing are counted only if they are undecided.
func (w *way) countDecision(r *bucket.Request, e *bucket.Decision, all bool) {
	if r.Cost > 0 || e.Undecided {
		w.tallyOfKey(r.Key).record(e, all)
	}
}

// record adds e to t.
func (t *tally) record(e *bucket.Decision, all bool) {
	what, from := allowed, e.Source
	switch {
	case !e.Allowed:
		what = denied
	case !all:
		what = uncharged
	}
	if e.Degraded {
		from = bucket.FromDegraded
	}
	if int(from) < sources {
		t.decided[what][from].Add(1)
	}
	if e.Undecided {
		t.undecided.Add(1)
	}
}

// tallyOfKey returns the tally of the limit of key.
func (w *way) tallyOfKey(key string) *tally {
	limit := AdHoc
	if w.limit != nil {
		if limit = w.limit(key); limit == "" {
			limit = Other
		}
	}
	return w.tallyOf(limit)
}

// tallyOf returns the tally of limit.
func (w *way) tallyOf(limit string) *tally {
	if t := (*w.tallies.Load())[limit]; t != nil {
		return t
	}
	return w.addTally(limit)
}

// addTally returns the tally of a limit that has none yet.
func (w *way) addTally(limit string) *tally {
	w.adding.Lock()
	defer w.adding.Unlock()
	all := *w.tallies.Load()
	if all[limit] == nil && len(all) >= MaxLimits {
		limit = Other
	}
	t := all[limit]
	if t == nil {
		more := maps.Clone(all)
		t = new(tally)
		more[strings.Clone(limit)] = t // a substring of a key would keep the whole key in memory
		w.tallies.Store(&more)
	}
	return t
}
