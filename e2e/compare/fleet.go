package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// A fleet is a set of processes with callers, like the instances of a service.
type fleet []*process

// startFleet starts n processes that call the limiter of the named setup, the i-th of them at addrs[i] if the setup has servers.
// If they embed nodes, it returns when these agree and hold their partitions.
func startFleet(ctx context.Context, n int, setup string, addrs []string) (fleet, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	f, seed := make(fleet, n), ""
	err = firstThenAll(ctx, n, func(i int) (err error) {
		addr := seed
		if addrs != nil {
			addr = addrs[i]
		}
		if f[i], err = startProcess(self, instanceCommand, setup, addr); err != nil {
			return err
		}
		r, err := tellNode(ctx, f[i], order{Do: "status"})
		if i == 0 {
			seed = r.Gossip
		}
		return err
	})
	if err == nil && setup == embedded {
		err = awaitAgreed(ctx, n, func(ctx context.Context, i int) (view, error) {
			r, err := tellNode(ctx, f[i], order{Do: "status"})
			return r.View, err
		})
	}
	if err != nil {
		f.end()
		return nil, err
	}
	return f, nil
}

// firstThenAll calls start with 0, and then with all other numbers below n, some in parallel. A machine that is busy with the
// start of 30 processes at once keeps their nodes from answering each other.
func firstThenAll(ctx context.Context, n int, start func(i int) error) error {
	if err := start(0); err != nil {
		return err
	}
	others, failed := errgroup.WithContext(ctx)
	others.SetLimit(leastHolders - 1)
	for i := 1; i < n && failed.Err() == nil; i++ {
		others.Go(func() error { return start(i) })
	}
	return errors.Join(others.Wait(), ctx.Err())
}

// A view is what a node knows of its fleet.
type view struct {
	Epoch  string `json:"epoch"`
	Shares []int  `json:"shares"` // for each member, the partitions that it should hold
	Held   int    `json:"held"`   // partitions that the node holds
}

// leastHolders is the number of holders that a fleet with the default settings has at least, if it has as many nodes.
const leastHolders = 7

// awaitAgreed waits until n nodes know each other, have chosen their holders, and hold the partitions of one ring.
func awaitAgreed(ctx context.Context, n int, viewOf func(context.Context, int) (view, error)) error {
	return retry(ctx, func() error {
		var (
			first view
			held  []int
		)
		for i := range n {
			v, err := viewOf(ctx, i)
			if err != nil {
				return errors.Join(launch.ErrGiveUp, err)
			}
			if i == 0 {
				first = v
			}
			if len(v.Shares) != n || v.Epoch != first.Epoch {
				return fmt.Errorf("%d nodes do not agree: one knows %d, and has the ring %s where another has %s", n, len(v.Shares), v.Epoch, first.Epoch)
			}
			held = append(held, v.Held)
		}
		slices.Sort(held)
		if !slices.Equal(held, slices.Sorted(slices.Values(first.Shares))) || held[n-min(n, leastHolders)] == 0 {
			return fmt.Errorf("the nodes hold %v partitions, and should hold %v", held, first.Shares)
		}
		return nil
	})
}

// retry calls the given function until it returns nil or an error that wraps launch.ErrGiveUp. The constant patience limits the
// total time.
func retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := launch.Poll(ctx, 20*time.Millisecond, try)
	if err == nil || errors.Is(err, launch.ErrGiveUp) {
		return err
	}
	return fmt.Errorf("%w, after %v", err, patience)
}

// tellNode sends an order to p and returns its answer.
func tellNode(ctx context.Context, p *process, o order) (report, error) {
	line, err := json.Marshal(o)
	if err != nil {
		return report{}, err
	}
	if _, err := p.Stdin.Write(append(line, '\n')); err != nil {
		return report{}, p.Explain(err)
	}
	answer, err := p.find(ctx, `{"reply":`)
	if err != nil {
		return report{}, err
	}
	var r report
	if err := json.Unmarshal([]byte(answer), &r); err != nil {
		return report{}, fmt.Errorf("%s answers %s: %w", o.Do, answer, err)
	}
	if r.Err != "" {
		return report{}, fmt.Errorf("%s: %s", o.Do, r.Err)
	}
	return r, nil
}

// tellAll sends o to all nodes in parallel, each with its share of the job, and returns their answers.
func (f fleet) tellAll(ctx context.Context, o order) ([]report, error) {
	var (
		reports = make([]report, len(f))
		errs    = make([]error, len(f))
		telling sync.WaitGroup
	)
	for i, p := range f {
		telling.Go(func() {
			mine := o
			mine.Job = o.Job.share(i, len(f))
			reports[i], errs[i] = tellNode(ctx, p, mine)
		})
	}
	telling.Wait()
	return reports, errors.Join(errs...)
}

// prime checks every key of the workload "spread" once.
func (f fleet) prime(ctx context.Context, keys int) error {
	_, err := tellNode(ctx, f[0], order{Do: "prime", Job: job{Load: spread, Keys: keys}})
	return err
}

// load runs the job j on all nodes together. All callers make the same number of checks, and the load lasts until the last
// caller has finished. A load balancer has the same effect: it sends the same number of requests to each node, however fast
// the node is. A job with a rate runs for its duration instead. The processor time of the processes in others counts too.
func (f fleet) load(ctx context.Context, j job, others []int) (loaded, error) {
	began := time.Now()
	if _, err := f.tellAll(ctx, order{Do: "warm", Job: j}); err != nil {
		return loaded{}, err
	}
	j.Each = 20
	for {
		l, err := f.run(ctx, j, append(f.pids(), others...))
		if err != nil || l.took >= j.For*3/4 {
			l.whole = time.Since(began)
			return l, err
		}
		j.Each = int64(float64(j.Each) * min(j.For.Seconds()/l.took.Seconds(), 20))
	}
}

// run makes each caller of j send j.Each checks, or checks at j.Rate. It measures the processor time of the processes in pids.
func (f fleet) run(ctx context.Context, j job, pids []int) (loaded, error) {
	before, err := processorTime(pids)
	if err != nil {
		return loaded{}, err
	}
	if _, err := f.tellAll(ctx, order{Do: "run", Job: j}); err != nil {
		return loaded{}, err
	}
	after, err := processorTime(pids)
	if err != nil {
		return loaded{}, err
	}
	reports, err := f.tellAll(ctx, order{Do: "tell"})
	if err != nil {
		return loaded{}, err
	}
	out := loaded{Tally: loadgen.Tally{Latency: newHistogram()}, cpu: after - before}
	for _, r := range reports {
		out.Merge(r.Tally)
		out.took = max(out.took, r.Took)
	}
	return out, nil
}

// pids returns the IDs of f's processes.
func (f fleet) pids() []int { return pidsOf(f) }

// end ends all nodes.
func (f fleet) end() { endAll(f) }

// pidsOf returns the IDs of processes.
func pidsOf(ps []*process) []int {
	var pids []int
	for _, p := range ps {
		pids = append(pids, p.Pid())
	}
	return pids
}

// endAll kills processes that need no graceful end. It skips nil, which stands for one that did not start.
func endAll(ps []*process) {
	for _, p := range ps {
		if p != nil {
			p.Kill()
		}
	}
}
