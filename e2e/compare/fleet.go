package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// latencyCoding is the encoding of histograms that are sent between processes.
const latencyCoding = hdrhistogram.V2CompressedEncodingCookieBase

// A fleet is a set of nodes whose callers run in the nodes' own processes.
type fleet []*process

// startFleet starts n nodes, and returns when they agree and hold their partitions.
func startFleet(ctx context.Context, n int) (fleet, error) {
	var f fleet
	for range n {
		if err := f.grow(ctx); err != nil {
			f.end()
			return nil, err
		}
	}
	return f, nil
}

// grow adds a node to f, and returns when all nodes agree and hold their partitions.
func (f *fleet) grow(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	seed := ""
	if len(*f) > 0 {
		r, err := tellNode(ctx, (*f)[0], order{Do: "status"})
		if err != nil {
			return err
		}
		seed = r.Gossip
	}
	p, err := startProcess(self, nodeCommand, fmt.Sprintf("inside-%d", len(*f)+1), seed)
	if err != nil {
		return err
	}
	*f = append(*f, p)
	return f.waitAgreed(ctx)
}

// waitAgreed waits until all nodes of f have the same ring and hold their partitions.
func (f fleet) waitAgreed(ctx context.Context) error {
	return retry(ctx, func() error {
		epochs := map[string]bool{}
		for _, p := range f {
			r, err := tellNode(ctx, p, order{Do: "status"})
			if err != nil {
				return errors.Join(errGiveUp, err)
			}
			epochs[r.Epoch] = true
			if r.Members != len(f) || r.Wanted > 0 || len(epochs) > 1 {
				return fmt.Errorf("%d nodes do not agree: one knows %d and waits for %d partitions", len(f), r.Members, r.Wanted)
			}
		}
		return nil
	})
}

// errGiveUp makes until stop.
var errGiveUp = errors.New("given up")

// retry calls the given function until it returns nil or an error that wraps errGiveUp. The constant patience limits the
// total time.
func retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		err := try()
		if err == nil || errors.Is(err, errGiveUp) {
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%w, after %v", err, patience)
		}
	}
}

// tellNode sends an order to p and returns its answer.
func tellNode(ctx context.Context, p *process, o order) (report, error) {
	line, err := json.Marshal(o)
	if err != nil {
		return report{}, err
	}
	if _, err := p.stdin.Write(append(line, '\n')); err != nil {
		return report{}, p.complaint(err.Error())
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
// the node is.
func (f fleet) load(ctx context.Context, j job) (loaded, error) {
	began := time.Now()
	if _, err := f.tellAll(ctx, order{Do: "warm", Job: j}); err != nil {
		return loaded{}, err
	}
	j.Each = 20
	for {
		l, err := f.run(ctx, j)
		if err != nil || l.took >= j.For*3/4 {
			l.whole = time.Since(began)
			return l, err
		}
		j.Each *= int64(min(max(2, j.For/max(l.took, 1)), 20))
	}
}

// run makes each caller of j send j.Each checks.
func (f fleet) run(ctx context.Context, j job) (loaded, error) {
	before, err := processorTime(f.pids())
	if err != nil {
		return loaded{}, err
	}
	if _, err := f.tellAll(ctx, order{Do: "run", Job: j}); err != nil {
		return loaded{}, err
	}
	after, err := processorTime(f.pids())
	if err != nil {
		return loaded{}, err
	}
	reports, err := f.tellAll(ctx, order{Do: "tell"})
	if err != nil {
		return loaded{}, err
	}
	out := loaded{cpu: after - before, latency: newHistogram()}
	for _, r := range reports {
		l, err := r.loaded()
		if err != nil {
			return loaded{}, err
		}
		out.add(l)
		out.took = max(out.took, r.Took)
	}
	return out, nil
}

// loaded extracts the result of a load from r.
func (r report) loaded() (loaded, error) {
	latency, err := hdrhistogram.Decode(r.Latency)
	l := loaded{asked: r.Asked, failed: r.Failed, admitted: r.Admitted, latency: latency}
	if r.Failure != "" {
		l.failure = errors.New(r.Failure)
	}
	return l, err
}

// pids returns the IDs of f's processes.
func (f fleet) pids() []int { return pidsOf(f) }

// end ends all nodes.
func (f fleet) end() { endAll(f) }

// pidsOf returns the IDs of processes.
func pidsOf(ps []*process) []int {
	var pids []int
	for _, p := range ps {
		pids = append(pids, p.pid())
	}
	return pids
}

// endAll kills processes that need no graceful end.
func endAll(ps []*process) {
	for _, p := range ps {
		p.kill()
	}
}
