package noria

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/failure"
)

// SchedulerConfig configures a Scheduler. All processes should use the same settings for a Name.
type SchedulerConfig struct {
	// Name identifies the Scheduler across processes, and in metrics. Required.
	Name string

	// Limits are charged together, at a call's turn: when it leaves the queue to run. A limit's
	// position identifies its bucket, so add new ones at the end. One to eight are required.
	Limits []SchedulerLimit

	// Spare is the fraction of each limit that Low calls leave unused, at least 0 and less than 1.
	Spare float64

	// MaxWait is the longest wait for a turn. A context's deadline can shorten it. Default: 10m.
	MaxWait time.Duration

	// MaxWaiting bounds the calls that wait in this process. Beyond it, the tenant with the most
	// waiters loses its newest. Default: 10,000.
	MaxWaiting int

	// Keep is how long the slots of a crashed process stay taken, at most bucket.MaxReserve. Calls
	// may take longer. Default: 1m.
	Keep time.Duration

	// Durability, OnLost (the fallback while the holder is unreachable) and ColdStart (how full a
	// lost bucket restarts) apply to all limits, as in bucket.Request. A call that OnLost denies
	// keeps waiting.
	Durability bucket.Durability
	OnLost     bucket.OnLost
	ColdStart  bucket.ColdStart
}

// A SchedulerLimit is one of an upstream's limits.
type SchedulerLimit struct {
	// Limit is a rate without a queue, or a concurrency limit.
	Limit bucket.Limit

	// Learn lowers a rate to the limit that the upstream reports, and never raises it above Limit.
	// It names the rate limit headers to read, as a policy's learn field does: "requests",
	// "tokens", "input-tokens" or "output-tokens". Default: no learning.
	Learn string

	// Estimate makes a call reserve its cost times the tenant's recent ratio of Turn.Used to cost.
	// It suits rates whose costs are upper bounds, such as max_tokens. If an estimate is too low,
	// the limit is exceeded until refill has covered the difference.
	Estimate bool
}

// A Call describes work that waits for a turn. The zero value costs 1 of each limit.
type Call struct {
	Key    string // each key, such as a model or an account, has its own buckets and queue
	Tenant string // waiting tenants share the limits by weight. A tenant's calls are served in order of arrival
	Weight int    // the tenant's relative share; 0 means 1
	Low    bool   // served only while no other call waits

	// Costs has a positive cost for each limit, in their order, or is empty for 1 of each. A cost
	// above a rate's burst waits for a full bucket, and the rest is charged when the call ends.
	Costs []int64
}

// A Scheduler queues calls to a scarce upstream, fairly and cluster-wide. Waiting calls hold no
// tokens or slots. Create one with Fleet.NamedScheduler or Fleet.NewScheduler. It is safe for
// concurrent use.
type Scheduler struct {
	fleet    *Fleet
	config   SchedulerConfig
	learn    []string // SchedulerLimit.Learn of each limit
	hasSlots bool
}

const (
	defaultMaxWait     = 10 * time.Minute
	maxSchedulerLimits = 8
)

// NamedScheduler returns a Scheduler with a name such as "gpu" and limits such as "concurrency 16"
// and "60000/m". It panics on an empty name or invalid limits, so use NewScheduler for dynamic
// input.
func (f *Fleet) NamedScheduler(name string, limits ...string) *Scheduler {
	c := SchedulerConfig{Name: name}
	for _, limit := range limits {
		c.Limits = append(c.Limits, SchedulerLimit{Limit: bucket.MustParseLimit(limit)})
	}
	return must(f.NewScheduler(c))
}

// NewScheduler returns a Scheduler with the settings of c. Errors wrap limiter.ErrConfig.
func (f *Fleet) NewScheduler(c SchedulerConfig) (*Scheduler, error) {
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("%w: scheduler %q: %w", limiter.ErrConfig, c.Name, err)
	}
	c.Limits, c.Keep, c.MaxWait = slices.Clone(c.Limits), cmp.Or(c.Keep, defaultKeep), cmp.Or(c.MaxWait, defaultMaxWait)
	f.names.add(c.Name)
	s := &Scheduler{fleet: f, config: c}
	for _, l := range c.Limits {
		s.learn = append(s.learn, l.Learn)
		s.hasSlots = s.hasSlots || l.Limit.Window == bucket.Concurrency
	}
	return s, nil
}

func (c *SchedulerConfig) validate() error {
	switch {
	case c.Name == "":
		return errors.New(`the name is empty, expected one such as "gpu"`)
	case len(c.Limits) == 0 || len(c.Limits) > maxSchedulerLimits:
		return fmt.Errorf(`%d limits, expected 1 to %d, such as "100/s" or "concurrency 16"`, len(c.Limits), maxSchedulerLimits)
	case c.OnLost > FailOpen:
		return fmt.Errorf("OnLost is %d, expected Share, FailOpen or FailClosed", c.OnLost)
	case !(c.Spare >= 0 && c.Spare < 1):
		return fmt.Errorf("field Spare is %v, expected at least 0 and less than 1", c.Spare)
	case c.MaxWait < 0 || c.MaxWaiting < 0:
		return fmt.Errorf("fields MaxWait and MaxWaiting are %v and %d, expected 0 or more", c.MaxWait, c.MaxWaiting)
	case c.Keep < 0 || c.Keep > bucket.MaxReserve:
		return fmt.Errorf("field Keep is %v, expected 0 to %v", c.Keep, bucket.MaxReserve)
	}
	for i := range c.Limits {
		if err := c.Limits[i].validate(); err != nil {
			return fmt.Errorf("limit %d: %w", i, err)
		}
	}
	return nil
}

func (l *SchedulerLimit) validate() error {
	if err := l.Limit.Validate(); err != nil {
		return err
	}
	learnable := []string{"requests", "tokens", "input-tokens", "output-tokens"}
	isRate := l.Limit.Tokens > 0
	switch {
	case l.Limit.Queue > 0:
		return fmt.Errorf("%q has its own queue: remove it, and set MaxWait or MaxWaiting", l.Limit)
	case !isRate && l.Limit.Window != bucket.Concurrency:
		return fmt.Errorf("%q cannot be scheduled, expected a rate or a concurrency limit", l.Limit)
	case !isRate && (l.Learn != "" || l.Estimate):
		return fmt.Errorf("%q is not a rate: remove Learn and Estimate", l.Limit)
	case l.Learn != "" && !slices.Contains(learnable, l.Learn):
		return fmt.Errorf("field Learn is %q, expected one of %q", l.Learn, learnable)
	}
	return nil
}

// Run waits for the turn of call, charges its costs, calls work and returns work's error. It renews
// the call's slots while work runs, and releases them even if work panics. Slots.Run describes the
// release and the loss of a slot.
//
// If the queue is full or the turn would come too late, the error wraps a *schedule.RejectedError,
// which says when to retry. Other errors wrap ctx's error, failure.ErrRequest for an invalid
// call, or an error of Fleet.CheckAll. In all these cases, Run charges nothing and does not call
// work.
func (s *Scheduler) Run(ctx context.Context, call Call, work func(ctx context.Context, t *Turn) error) error {
	t, err := s.wait(ctx, call)
	if err != nil {
		return err
	}
	defer t.finish(ctx)
	working, stop := keepSlot(ctx, s.config.Keep, t.renew)
	defer stop()
	return explainLoss(working, work(working, t))
}

// wait returns the turn of call, which the caller must finish.
func (s *Scheduler) wait(ctx context.Context, call Call) (*Turn, error) {
	t := &Turn{scheduler: s}
	c, err := s.resolve(call)
	if err = cmp.Or(err, ctx.Err()); err == nil {
		t.turn, err = s.join(ctx, c, t.reserve)
	}
	if err != nil {
		return nil, fmt.Errorf("scheduler %q: %w", s.config.Name, err)
	}
	for i := range c.Demands {
		t.used = append(t.used, c.Demands[i].Cost)
	}
	return t, nil
}

// join waits in the cluster's queue, or in that of this process while the node is not running.
func (s *Scheduler) join(ctx context.Context, c schedule.Call, check schedule.Check) (*schedule.Turn, error) {
	c.MaxWait = max(0, min(s.config.MaxWait, cluster.MaxDelay(ctx)))
	if n := s.fleet.serving(); n != nil && !s.fleet.isClosed.Load() {
		return n.Scheduler().Wait(ctx, c, check)
	}
	return s.fleet.localScheduler.Wait(ctx, c, check)
}

// resolve validates call, and adds the Scheduler's settings to it.
func (s *Scheduler) resolve(call Call) (schedule.Call, error) {
	config := &s.config
	c := schedule.Call{
		Name: config.Name, Key: limiter.Key(config.Name, call.Key, "scheduler"),
		Tenant: call.Tenant, Weight: call.Weight, Low: call.Low, Spare: config.Spare,
		Pool: limiter.Key(config.Name), MaxWaiters: config.MaxWaiting,
	}
	if call.Weight < 0 {
		return c, fmt.Errorf("%w: weight %d, expected 0 or more", failure.ErrRequest, call.Weight)
	}
	if len(call.Costs) > 0 && len(call.Costs) != len(config.Limits) {
		return c, fmt.Errorf("%w: %d costs, expected %d, one for each limit", failure.ErrRequest, len(call.Costs), len(config.Limits))
	}
	for i, l := range config.Limits {
		position := strconv.Itoa(i)
		r := bucket.Request{
			Key: limiter.Key(config.Name, call.Key, position), Limit: l.Limit, Cost: 1,
			Durability: config.Durability, OnLost: config.OnLost, ColdStart: config.ColdStart,
		}
		if len(call.Costs) > 0 {
			r.Cost, r.Reserve = call.Costs[i], config.Keep // Reserve tells the queue to expect refunds
		}
		most := int64(bucket.MaxQuota)
		if l.Limit.Window == bucket.Concurrency {
			most = l.Limit.Burst
		}
		if r.Cost < 1 || r.Cost > most {
			return c, fmt.Errorf("%w: cost %d for %q, expected 1 to %d", failure.ErrRequest, r.Cost, l.Limit, most)
		}
		c.Demands = append(c.Demands, schedule.Demand{Request: r, Name: position, Estimate: l.Estimate, Learn: l.Learn != ""})
	}
	return c, nil
}
