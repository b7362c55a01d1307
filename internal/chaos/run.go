package chaos

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// A Config configures Run.
type Config struct {
	// Plan is required; see New.
	Plan Plan

	// Fleet is the cluster under test, with no nodes running yet. It is required, and Run closes it.
	Fleet Fleet

	// Watch, if not nil, is called twice a second with the progress. It must not block.
	Watch func(Progress)

	// AfterSteps, if positive, ends the run this long after its last step, unless it would end
	// sooner anyway; see Plan.Duration. In-flight requests finish.
	AfterSteps time.Duration
}

// Progress is the state of a run.
type Progress struct {
	At       time.Duration // since the first request
	Of       time.Duration // the plan's duration, which At exceeds if steps are slow
	Allowed  int64
	Denied   int64
	Degraded int64 // included in Allowed and Denied
	Failed   int64
	Doing    string // the current fault, or ""
}

// startWait bounds the initial convergence and each later start of a node.
const startWait = time.Minute

// A StartError reports that a cluster did not start.
type StartError struct{ Err error }

// Error implements error.
func (e *StartError) Error() string { return fmt.Sprintf("cluster did not start: %v", e.Err) }

// Unwrap returns the reason.
func (e *StartError) Unwrap() error { return e.Err }

// Run executes c's plan, closes the cluster and returns the history. If ctx ends first, the history
// is partial and Stopped is set. An invalid plan returns Plan.Check's error before anything starts,
// and a failed start returns a *StartError.
func Run(ctx context.Context, c Config) (h *History, err error) {
	defer func() {
		if closing := c.Fleet.Close(); err == nil && closing != nil {
			err = fmt.Errorf("stop the cluster: %w", closing)
		}
	}()
	_, cuts := c.Fleet.(Cutter)
	if err := c.Plan.Check(cuts); err != nil {
		return nil, err
	}
	if err := c.Plan.checkCapabilities(c.Fleet); err != nil {
		return nil, err
	}
	p := c.Plan.withDefaults()
	r := newRunner(p, c.Fleet)
	if p.Surge != nil {
		return p.Surge.run(ctx, r, c.Watch)
	}
	if err := r.startCluster(ctx); err != nil {
		return nil, &StartError{err}
	}
	return r.run(ctx, c), nil
}

type runner struct {
	restarted    time.Time // end of the last disk fault; guarded by stepMu
	hadEmptyDisk bool      // a node lost its disk in that fault; guarded by stepMu

	plan     Plan
	fleet    Fleet
	balancer *balancer
	load     *load
	monitor  *hostMonitor
	rng      *rand.Rand

	multi  multiCheckLoad
	frozen frozenSet
	begun  []begunStep // written only by runSteps

	stepMu       sync.Mutex // held while a fault is injected
	up           []string   // in start order; guarded by stepMu
	cuts         []int      // fault indices of active network partitions; guarded by stepMu
	nodeFailures []string   // guarded by stepMu

	mu           sync.Mutex
	currentFault string   // guarded by mu
	faults       []Fault  // guarded by mu
	undone       []Undone // guarded by mu

	holders int // count when the last step began; guarded by mu
}

func newRunner(p Plan, fleet Fleet) *runner {
	s := newBalancer()
	r := &runner{
		plan: p, fleet: fleet, balancer: s, monitor: &hostMonitor{},
		load: newLoad(p, fleet, limitsOfKeys(p), s),
		rng:  rand.New(rand.NewPCG(p.Seed, 0x66617465)), //nolint:gosec // the choice of nodes is no secret
	}
	r.multi.runner = r
	r.multi.fleet, _ = fleet.(AllChecker)
	return r
}

// limitsOfKeys assigns limits to the hot keys first, then to the others by weight.
func limitsOfKeys(p Plan) []uint8 {
	if p.Surge != nil {
		return nil
	}
	r := rand.New(rand.NewPCG(p.Seed, 0x6c696d697473)) //nolint:gosec // limits are no secret
	all := 0
	hot := p.hot()
	for _, l := range p.Limits {
		all += l.weight()
	}
	limits := make([]uint8, p.Keys)
	for key := range limits {
		if key < len(hot) {
			limits[key] = hot[key]
			continue
		}
		at := r.IntN(all)
		for i, l := range p.Limits {
			at -= l.weight()
			if at < 0 {
				limits[key] = uint8(i)
				break
			}
		}
	}
	return limits
}

func (r *runner) startCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	for i := range r.plan.Nodes + r.plan.Gateways {
		if err := r.fleet.Start(ctx, nodeName(i)); err != nil {
			return fmt.Errorf("node %s: %w", nodeName(i), err)
		}
		r.up = append(r.up, nodeName(i))
		r.balancer.enable(nodeName(i))
	}
	return r.waitConverged(ctx)
}

func (r *runner) waitConverged(ctx context.Context) error {
	s, ok := r.fleet.(Settler)
	if !ok {
		return nil
	}
	if err := launch.Poll(ctx, 10*time.Millisecond, func() error { return s.Settled(ctx, r.frozen.nodes()) }); err != nil {
		return fmt.Errorf("nodes did not converge: %w", err)
	}
	return nil
}

func (r *runner) run(ctx context.Context, c Config) *History {
	own, stop := context.WithCancel(ctx)
	defer stop()
	base := time.Now()
	r.load.base, r.monitor.base = base, base
	var background sync.WaitGroup
	background.Go(func() { r.monitor.run(own) })
	background.Go(func() { r.monitor.watchCPU(own) })
	background.Go(func() { r.reportProgress(own, c.Watch) })
	background.Go(func() { r.watchCluster(own) })
	sending, stopSending := context.WithCancel(own)
	background.Go(func() {
		defer stopSending()
		r.runPlan(own, c.AfterSteps)
	})
	records := r.load.run(own, sending)
	took := time.Since(base)
	<-sending.Done()
	stop()
	background.Wait()
	h := r.history(records, took, ctx.Err() != nil)
	r.multi.readLevels(ctx, h)
	r.readBudgets(ctx, h)
	return h
}

func (r *runner) history(records []Record, took time.Duration, stopped bool) *History {
	h := &History{
		Plan: r.plan, Began: r.load.base, Took: took, Stopped: stopped, Nodes: r.balancer.nodes(), Records: records, Faults: r.faults,
		Limits: r.load.limits, Skipped: r.load.skipped.Load(), Errors: r.load.errors, Failures: r.load.failures, Undone: r.undone,
		Together: r.load.together, Late: r.monitor.longestStall(0, took),
	}
	h.Crowded = r.monitor.meanRunnable()
	h.Withheld, h.Stolen = r.monitor.steal()
	for i := range h.Faults {
		f := &h.Faults[i]
		f.Late = r.monitor.longestStall(f.Began-time.Second, max(f.Down, f.Calm)+time.Second)
		if f.Over == 0 {
			f.Over = took
		}
	}
	if s, ok := r.fleet.(*service); ok {
		h.isService, h.serviceOutput = true, s.output()
		h.Undone = append(r.missingCloses(s), h.Undone...)
	}
	h.Crashed = r.nodeFailures
	if w, ok := r.fleet.(Witness); ok {
		h.Crashed = append(h.Crashed, w.Crashed()...)
	}
	slices.SortStableFunc(h.Faults, func(a, b Fault) int { return cmp.Compare(a.Began, b.Began) })
	return h
}
