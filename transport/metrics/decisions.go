package metrics

import (
	"context"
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
	"github.com/noriahq/noria/internal/admit/capability"
)

// Each entry point labels at most MaxLimits policy limits, because reloads can add any number. Keys
// are never labels.
const (
	MaxLimits = 200

	AdHoc = "ad-hoc" // a limit that came with its request
	Other = "other"  // limits beyond MaxLimits, and keys whose limit is unknown
)

// Decisions records a node's decision counts and latency by entry point (a port or API). Its two
// clock reads add about 200 ns per check, or less for batches, which the node times. It is safe for
// concurrent use.
type Decisions struct {
	self  string // the node's ID
	took  *prometheus.HistogramVec
	paths [paths]prometheus.Observer
	log   atomic.Pointer[slog.Logger] // nil until LogErrorsTo is called

	mu      sync.Mutex
	entries []*entryPoint // guarded by mu
}

// A path is where a check was decided.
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
		Buckets: []float64{
			1e-6, 5e-6, 25e-6, 50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 100e-3, 250e-3, 500e-3, 1,
		},
		// Native histograms are finer, where Prometheus supports them.
		NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
	}, []string{"path"})}
	for p := range d.paths {
		d.paths[p] = d.took.WithLabelValues(path(p).String())
	}
	return d
}

// Describe implements prometheus.Collector.
func (d *Decisions) Describe(to chan<- *prometheus.Desc) { d.took.Describe(to) }

// Collect implements prometheus.Collector for latency only; a Collector exports the counters.
func (d *Decisions) Collect(to chan<- prometheus.Metric) { d.took.Collect(to) }

// A Limiter is the interface through which ports decide. *cluster.Node implements it.
type Limiter = capability.Limiter

// An Instrumented is a Limiter that counts its decisions, and the Meter for the same port.
type Instrumented interface {
	Limiter
	capability.Meter
}

// An entryPoint is an instrumented Limiter. Its name is the metric label "way".
type entryPoint struct {
	Limiter
	decisions *Decisions
	name      string
	limit     func(key string) string

	tallies atomic.Pointer[map[string]*tally] // by limit; copy-on-write
	adding  sync.Mutex                        // serializes writes to tallies

	settled [settlements]atomic.Uint64
	refunds atomic.Uint64
	failed  sync.Map // from codes to *atomic.Uint64
	logged  sync.Map // has the kinds of errors that were logged
}

// An outcome is the result for one limit of a request.
type outcome uint8

const (
	allowed   outcome = iota // charged
	denied                   // denied by this limit
	uncharged                // another limit denied the request
	shadow                   // a dry run would have denied it
	outcomes
)

func (o outcome) String() string { return [...]string{"allowed", "denied", "uncharged", "shadow"}[o] }

// sources is the number of values of bucket.Source.
const sources = int(bucket.FromDegraded) + 1

// A tally counts the decisions of one limit.
type tally struct {
	decided   [outcomes][sources]atomic.Uint64
	undecided atomic.Uint64 // the denials among them caused by a holder timeout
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

// Limiter instruments l as the named entry point, or returns the existing one. limit maps a key to
// its limit's name, or "" if unknown. If limit is nil, everything counts as AdHoc.
func (d *Decisions) Limiter(name string, l Limiter, limit func(key string) string) Instrumented {
	return d.getOrAddEntry(name, l, limit)
}

func (d *Decisions) getOrAddEntry(name string, l Limiter, limit func(key string) string) *entryPoint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.entries, func(w *entryPoint) bool { return w.name == name }); i >= 0 {
		return d.entries[i]
	}
	w := newEntryPoint(name)
	w.Limiter, w.decisions, w.limit = l, d, limit
	d.entries = append(d.entries, w)
	return w
}

func newEntryPoint(name string) *entryPoint {
	w := &entryPoint{name: name}
	w.tallies.Store(&map[string]*tally{})
	return w
}

// Check implements Limiter.
func (w *entryPoint) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	began := time.Now()
	d, err := w.Limiter.Check(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	if !capability.IsQueued(ctx, &d) {
		w.decisions.observe(began, w.decisions.pathOf(&d))
		w.countDecision(&r, &d, true)
	}
	return d, nil
}

// CheckEach implements Limiter.
func (w *entryPoint) CheckEach(ctx context.Context, checks []*cluster.SingleCheck) {
	w.Limiter.CheckEach(ctx, checks)
	var t *tally
	for _, c := range checks {
		if c.Err != nil {
			w.countError(c.Err)
			continue
		}
		w.decisions.paths[w.decisions.pathOf(&c.Decision)].Observe(c.Took.Seconds())
		if c.Request.Cost == 0 && !c.Decision.Undecided {
			continue // it takes nothing
		}
		if t == nil || w.limit != nil { // ad-hoc keys share one tally
			t = w.tallyOfKey(c.Request.Key)
		}
		t.record(&c.Decision, true)
	}
}

// CheckLeft implements Limiter.
func (w *entryPoint) CheckLeft(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := w.Limiter.CheckLeft(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.countDecision(&r, &d, true)
	return d, nil
}

// CheckUncounted is Check for requests that do not come from a client.
func (w *entryPoint) CheckUncounted(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	return w.Limiter.Check(ctx, r)
}

// CheckAll implements Limiter.
func (w *entryPoint) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	began := time.Now()
	ds, err := w.Limiter.CheckAll(ctx, rs)
	if err != nil {
		w.countError(err)
		return ds, err
	}
	far, all := local, true
	for i := range ds {
		far, all = max(far, w.decisions.pathOf(&ds[i])), all && ds[i].Allowed
	}
	if !all && !slices.ContainsFunc(ds, func(d bucket.Decision) bool { return !d.Allowed && !capability.IsQueued(ctx, &d) }) {
		return ds, nil
	}
	w.decisions.observe(began, far)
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
func (w *entryPoint) Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	results, err := w.SettleOwn(ctx, s...)
	if err != nil {
		w.countError(err)
	}
	return results, err
}

// SettleOwn settles the entry point's own reservations. Errors reach no client, so they are not
// counted or logged.
func (w *entryPoint) SettleOwn(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error) {
	results, err := w.Limiter.Settle(ctx, s...)
	if err != nil {
		return results, err
	}
	for i := range min(len(s), len(results)) {
		switch {
		case !results[i].Known:
			w.settled[unknown].Add(1)
		case s[i].Renew > 0:
			w.settled[renewed].Add(1)
		default:
			w.settled[settled].Add(1)
		}
	}
	return results, nil
}

// GiveBack implements Limiter.
func (w *entryPoint) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := w.Limiter.GiveBack(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.refunds.Add(1)
	return d, nil
}

// Charge implements Limiter.
func (w *entryPoint) Charge(ctx context.Context, r bucket.Request) error {
	err := w.Limiter.Charge(ctx, r)
	if err != nil {
		w.countError(err)
	}
	return err
}

// Block implements Limiter.
func (w *entryPoint) Block(ctx context.Context, r bucket.Request, d time.Duration) error {
	err := w.Limiter.Block(ctx, r, d)
	if err != nil {
		w.countError(err)
	}
	return err
}

// Drain implements Limiter.
func (w *entryPoint) Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	began := time.Now()
	d, err := w.Limiter.Drain(ctx, r)
	if err != nil {
		w.countError(err)
		return d, err
	}
	w.decisions.observe(began, w.decisions.pathOf(&d))
	w.countDecision(&r, &d, true)
	return d, nil
}

func (d *Decisions) observe(began time.Time, p path) { d.paths[p].Observe(time.Since(began).Seconds()) }

func (d *Decisions) pathOf(e *bucket.Decision) path {
	switch {
	case e.Degraded:
		return degraded
	case e.Source == bucket.FromHolder && e.Node != "" && e.Node != d.self:
		return forwarded
	}
	return local
}

// countDecision counts e unless it is a decided zero-cost request. all reports whether the whole
// check was allowed.
func (w *entryPoint) countDecision(r *bucket.Request, e *bucket.Decision, all bool) {
	if r.Cost > 0 || e.Undecided {
		w.tallyOfKey(r.Key).record(e, all)
	}
}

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

func (w *entryPoint) tallyOfKey(key string) *tally {
	limit := AdHoc
	if w.limit != nil {
		if limit = w.limit(key); limit == "" {
			limit = Other
		}
	}
	return w.tallyOf(limit)
}

func (w *entryPoint) tallyOf(limit string) *tally {
	if t := (*w.tallies.Load())[limit]; t != nil {
		return t
	}
	return w.addTally(limit)
}

func (w *entryPoint) addTally(limit string) *tally {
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
