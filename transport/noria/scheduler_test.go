package noria_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

func noWork(context.Context, *noria.Turn) error { return nil }

func newScheduler(t *testing.T, f *noria.Fleet, limit, learn string) *noria.Scheduler {
	t.Helper()
	s, err := f.NewScheduler(noria.SchedulerConfig{
		Name: "api", Keep: time.Second, Limits: []noria.SchedulerLimit{{Limit: bucket.MustParseLimit(limit), Learn: learn}},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// expectTurn fails unless call is served within 100 ms, or is rejected if served is false.
func expectTurn(t *testing.T, s *noria.Scheduler, call noria.Call, served bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := s.Run(ctx, call, noWork)
	if _, rejected := errors.AsType[*schedule.RejectedError](err); served && err != nil || !served && !rejected {
		t.Errorf("Run(%+v) = %v, expected a turn: %t", call, err, served)
	}
}

// Tenants in different processes share slots by weight, and a low priority call waits for both.
func TestSchedulerWeights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleets := noriatest.StartN(t, 2)
		ctx, cancel := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		var running atomic.Int64
		var served [3]atomic.Int64
		for i, call := range []noria.Call{{Tenant: "gold", Weight: 3}, {Tenant: strings.Repeat("\xff", 5000)}, {Low: true}} {
			s := fleets[i%2].NamedScheduler("gpu", "concurrency 2", "1000/s")
			for range 6 {
				workers.Go(func() {
					for ctx.Err() == nil {
						err := s.Run(ctx, call, func(context.Context, *noria.Turn) error {
							if running.Add(1) > 2 {
								t.Error("more than 2 calls run")
							}
							defer running.Add(-1)
							served[i].Add(1)
							time.Sleep(50 * time.Millisecond)
							return nil
						})
						if err != nil && ctx.Err() == nil {
							t.Error(err)
							return
						}
					}
				})
			}
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(3 * time.Second)
		if gold, normal, low := served[0].Load(), served[1].Load(), served[2].Load(); gold < 84 || normal < 26 || low > 0 {
			t.Errorf("served %d, %d and %d calls, expected about 90, 30 and 0", gold, normal, low)
		}
		cancel()
		workers.Wait()
	})
}

// A slot is held beyond Keep and the context's end, and is released after a panic. The same holds without a node.
func TestSchedulerKeepsSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, f := range []*noria.Fleet{localOnlyFleet(t), noriatest.Start(t)} {
			s := newScheduler(t, f, "concurrency 1", "")
			func() {
				defer func() {
					if got := recover(); got != "failed" {
						t.Errorf("recovered %v, expected the panic of work", got)
					}
				}()
				ctx, cancel := context.WithCancel(t.Context())
				t.Error(s.Run(ctx, noria.Call{}, func(context.Context, *noria.Turn) error {
					cancel()
					time.Sleep(3 * time.Second)
					expectTurn(t, s, noria.Call{}, false)
					expectTurn(t, s, noria.Call{Key: "other"}, true)
					panic("failed")
				}))
			}()
			expectTurn(t, s, noria.Call{}, true)
		}
	})
}

// Losing a slot ends the work. Losing a token reservation does not.
func TestSchedulerSlotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := noriatest.Start(t)
		for limit, expected := range map[string]error{"concurrency 1": noria.ErrSlotLost, "1/h": nil} {
			err := newScheduler(t, f, limit, "").Run(t.Context(), noria.Call{Key: limit}, func(ctx context.Context, _ *noria.Turn) error {
				err := f.Reset(ctx, limiter.Key("api", limit, "0"))
				time.Sleep(time.Second)
				return errors.Join(err, ctx.Err())
			})
			if !errors.Is(err, expected) {
				t.Errorf("%s: Run = %v, expected %v", limit, err, expected)
			}
		}
	})
}

func TestSchedulerChargesUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := noriatest.Start(t).NamedScheduler("api", "100/h")
		for key, c := range map[string]struct{ cost, used, left int64 }{
			"less": {80, 10, 90}, "more": {10, 70, 30}, "negative": {10, -5, 100}, "above the burst": {500, 40, 60},
		} {
			failed := errors.New("failed")
			err := s.Run(t.Context(), noria.Call{Key: key, Costs: []int64{c.cost}}, func(_ context.Context, turn *noria.Turn) error {
				turn.Used(0, c.used)
				return failed
			})
			if !errors.Is(err, failed) {
				t.Errorf("%s: Run = %v, expected the error of work", key, err)
			}
			expectTurn(t, s, noria.Call{Key: key, Costs: []int64{c.left}}, true)
			expectTurn(t, s, noria.Call{Key: key}, false)
		}
	})
}

// Calls that wait during Close, and later ones, are served at the limit's rate.
func TestSchedulerOutlivesNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := noriatest.Start(t)
		s := f.NamedScheduler("api", "1/5s")
		began, checks := time.Now(), 0
		f.OnDecision(func(string, bucket.Limit, bucket.Decision, time.Duration) {
			checks++
			if checks > 1000 {
				t.Fatal("a denied call is checked again without a delay")
			}
		})
		time.AfterFunc(time.Second, func() { _ = f.Close() }) // the cleanup reports its error
		for range 3 {
			if err := s.Run(t.Context(), noria.Call{}, noWork); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 10*time.Second || took > 15*time.Second {
			t.Errorf("3 calls took %v, expected 10s to 15s", took)
		}
	})
}

func TestSchedulerRejectsBadInput(t *testing.T) {
	f := localOnlyFleet(t)
	limits := func(limit, learn string) []noria.SchedulerLimit {
		return []noria.SchedulerLimit{{Limit: bucket.MustParseLimit(limit), Learn: learn}}
	}
	rate := limits("1/s", "")
	for text, c := range map[string]noria.SchedulerConfig{
		"name is empty":   {Limits: rate},
		"0 limits":        {Name: "a"},
		"100 limits":      {Name: "a", Limits: make([]noria.SchedulerLimit, 100)},
		"limit 0":         {Name: "a", Limits: make([]noria.SchedulerLimit, 1)},
		"Spare is NaN":    {Name: "a", Limits: rate, Spare: math.NaN()},
		"MaxWait":         {Name: "a", Limits: rate, MaxWait: -1},
		"Keep":            {Name: "a", Limits: rate, Keep: -1},
		"own queue":       {Name: "a", Limits: limits("1/s queue 5", "")},
		"expected a rate": {Name: "a", Limits: limits("quota 5", "")},
		"remove Learn":    {Name: "a", Limits: limits("concurrency 5", "requests")},
		"input-tokens":    {Name: "a", Limits: limits("1/s", "yes")},
	} {
		if _, err := f.NewScheduler(c); !errors.Is(err, limiter.ErrConfig) || !strings.Contains(err.Error(), text) {
			t.Errorf("NewScheduler = %v, expected ErrConfig with %q", err, text)
		}
	}
	s := f.NamedScheduler("a", "concurrency 2", "1/s")
	for text, call := range map[string]noria.Call{
		"weight -1": {Weight: -1}, "expected 2": {Costs: []int64{1}}, "1 to 2": {Costs: []int64{3, 1}}, "cost 0": {Costs: []int64{1, 0}},
	} {
		if err := s.Run(t.Context(), call, noWork); !errors.Is(err, failure.ErrRequest) || !strings.Contains(err.Error(), text) {
			t.Errorf("Run = %v, expected ErrRequest with %q", err, text)
		}
	}
}
