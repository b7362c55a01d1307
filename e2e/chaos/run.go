package chaos

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// A Config configures Run.
type Config struct {
	// Plan is the plan to carry out. Required; see New.
	Plan Plan

	// Fleet is the system under test. Required, without running nodes. Run closes it.
	Fleet Fleet

	// Watch, if not nil, is called twice a second with the progress. It must not block.
	Watch func(Progress)

	// AfterSteps, if positive, ends the run this long after its last step is over. The plan's duration is then only an upper
	// limit. It is for tests that need all steps on machines of any speed. Requests in flight still get their answers.
	AfterSteps time.Duration
}

// Progress is the state of a run.
type Progress struct {
	At       time.Duration // since the first request
	Of       time.Duration // the plan's duration
	Allowed  int64
	Denied   int64
	Degraded int64 // allowed and denied requests with a degraded answer
	Failed   int64
	Doing    string // the fault that is being carried out, or ""
}

// startWait is the time limit for the first nodes to agree, and for each later start, end or restart of a node.
const startWait = time.Minute

// A StartError reports that a fleet did not start.
type StartError struct{ Err error }

// Error implements error.
func (e *StartError) Error() string { return fmt.Sprintf("cluster did not start: %v", e.Err) }

// Unwrap returns the reason.
func (e *StartError) Unwrap() error { return e.Err }

// Run carries out c's plan and returns the history. If ctx ends first, the history contains the run up to then, and
// Stopped is set. If the plan cannot be carried out, Run returns the error of Plan.Check before it starts anything. If
// the fleet does not start, it returns a *StartError. When Run returns, the fleet is closed.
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
	if err := c.Plan.checkFleet(c.Fleet); err != nil {
		return nil, err
	}
	p := c.Plan.withDefaults()
	r := newRunner(p, c.Fleet)
	if p.Surge != nil {
		return p.Surge.run(ctx, r, c.Watch)
	}
	if err := r.startFleet(ctx); err != nil {
		return nil, &StartError{err}
	}
	return r.run(ctx, c), nil
}

// A runner carries out one run.
type runner struct {
	restarted time.Time // when the last fault of disks was over; guarded by act

	plan  Plan
	fleet Fleet
	seats *seats
	load  *load
	meter *meter
	pick  *rand.Rand

	several several // checks of several limits

	act    sync.Mutex     // held while a fault is being carried out
	up     []string       // nodes that are up, in order of their start; guarded by act
	frozen map[string]int // paused nodes, with the index of the fault; guarded by act
	cuts   []int          // indices of the cuts that are not healed; guarded by act
	fallen []string       // failures of nodes; guarded by act

	mu     sync.Mutex
	doing  string   // guarded by mu
	faults []Fault  // guarded by mu
	undone []Undone // guarded by mu

	holders int // number of nodes that held keys when the last step began; guarded by mu
}

// newRunner returns a runner for p.
func newRunner(p Plan, fleet Fleet) *runner {
	s := newSeats()
	r := &runner{
		plan: p, fleet: fleet, seats: s, frozen: map[string]int{}, meter: &meter{},
		load: newLoad(p, fleet, limitsOfKeys(p), s),
		pick: rand.New(rand.NewPCG(p.Seed, 0x66617465)), //nolint:gosec // the choice of nodes is no secret
	}
	r.several.runner = r
	r.several.fleet, _ = fleet.(AllChecker)
	return r
}

// limitsOfKeys returns the limit of each of p's keys: first those of the hot keys, then the others, distributed by
// weight.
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

// startFleet starts the first nodes and waits until they agree.
func (r *runner) startFleet(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	for i := range r.plan.Nodes + r.plan.Gateways {
		if err := r.fleet.Start(ctx, name(i)); err != nil {
			return fmt.Errorf("node %s: %w", name(i), err)
		}
		r.up = append(r.up, name(i))
		r.seats.enable(name(i))
	}
	return r.waitSettled(ctx)
}

// waitSettled waits until the nodes agree.
func (r *runner) waitSettled(ctx context.Context) error {
	s, ok := r.fleet.(Settler)
	if !ok {
		return nil
	}
	if err := launch.Poll(ctx, 10*time.Millisecond, func() error { return s.Settled(ctx, r.frozenNodes()) }); err != nil {
		return fmt.Errorf("nodes did not converge: %w", err)
	}
	return nil
}

// run sends requests and carries out faults until the end of the plan.
func (r *runner) run(ctx context.Context, c Config) *History {
	own, stop := context.WithCancel(ctx)
	defer stop()
	base := time.Now()
	r.load.base, r.meter.base = base, base
	var beside sync.WaitGroup
	beside.Go(func() { r.meter.run(own) })
	beside.Go(func() { r.meter.watchProcessors(own) })
	beside.Go(func() { r.reportProgress(own, c.Watch) })
	beside.Go(func() { r.watchFleet(own) })
	ended, asked := make(chan struct{}), make(chan struct{})
	sending, stopSending := context.WithCancel(own)
	defer stopSending()
	var records []Record
	go func() {
		defer close(asked)
		records = r.load.run(own, sending)
	}()
	faults, end := context.WithDeadline(own, base.Add(r.plan.Duration))
	defer end()
	go func() {
		defer close(ended)
		r.breakFleet(own, faults)
		if c.AfterSteps > 0 && loadgen.Sleep(faults, c.AfterSteps) {
			stopSending()
		}
	}()
	<-asked
	took := time.Since(base)
	end()
	<-ended
	stop()
	beside.Wait()
	h := r.history(records, took, ctx.Err() != nil)
	r.several.readLevels(ctx, h)
	r.readBudgets(ctx, h)
	return h
}

// history returns the history of the run.
func (r *runner) history(records []Record, took time.Duration, stopped bool) *History {
	h := &History{
		Plan: r.plan, Began: r.load.base, Took: took, Stopped: stopped, Nodes: r.seats.nodes(), Records: records, Faults: r.faults,
		Limits: r.load.limits, Skipped: r.load.skipped.Load(), Errors: r.load.errors, Failures: r.load.failures, Undone: r.undone,
		Together: r.load.together, Late: r.meter.longestRest(0, took),
	}
	h.Crowded = r.meter.meanRunnable()
	h.Withheld, h.Stolen = r.meter.withheldSpans()
	for i := range h.Faults {
		f := &h.Faults[i]
		f.Late = r.meter.longestRest(f.Began-time.Second, max(f.Down, f.Calm)+time.Second)
		if f.Over == 0 {
			f.Over = took
		}
	}
	if s, ok := r.fleet.(*service); ok {
		h.isService, h.serviceOutput = true, s.output()
	}
	h.Fallen = r.fallen
	if w, ok := r.fleet.(Witness); ok {
		h.Fallen = append(h.Fallen, w.Fallen()...)
	}
	slices.SortStableFunc(h.Faults, func(a, b Fault) int { return cmp.Compare(a.Began, b.Began) })
	return h
}
