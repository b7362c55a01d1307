package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// A podSet is a group of load-generating processes, like the pods of a service.
type podSet []*process

// startPods starts n pods for a setup. Pod i calls addrs[i], if any. For embedded nodes, it waits
// for convergence.
func (c *comparison) startPods(ctx context.Context, n int, setup, cert string, addrs []string) (podSet, error) {
	pods, addr := make(podSet, n), ""
	for i := range pods {
		if addrs != nil {
			addr = addrs[i]
		}
		var err error
		if pods[i], err = c.startSelf(instanceCommand, setup, addr, cert); err != nil {
			return nil, err
		}
		r, err := callPod(ctx, pods[i], podRequest{Do: "status"})
		if err != nil {
			return nil, err
		}
		addr = cmp.Or(addr, r.Gossip)
	}
	if setup != embedded {
		return pods, nil
	}
	return pods, awaitConverged(ctx, n, func(ctx context.Context, i int) (view, error) {
		r, err := callPod(ctx, pods[i], podRequest{Do: "status"})
		return r.View, err
	})
}

func callPod(ctx context.Context, p *process, o podRequest) (podResponse, error) {
	line, err := json.Marshal(o)
	if err != nil {
		return podResponse{}, err
	}
	if _, err := p.Stdin.Write(append(line, '\n')); err != nil {
		return podResponse{}, p.Explain(err)
	}
	resp, err := p.find(ctx, `{"reply":`)
	if err != nil {
		return podResponse{}, err
	}
	var r podResponse
	if err := json.Unmarshal([]byte(resp), &r); err != nil {
		return podResponse{}, fmt.Errorf("%s answers %s: %w", o.Do, resp, err)
	}
	if r.Err != "" {
		return podResponse{}, fmt.Errorf("%s: %s", o.Do, r.Err)
	}
	return r, nil
}

// broadcast sends o to all pods concurrently, each with its part of the job.
func (f podSet) broadcast(ctx context.Context, o podRequest) ([]podResponse, error) {
	var (
		reports = make([]podResponse, len(f))
		errs    = make([]error, len(f))
		calls   sync.WaitGroup
	)
	for i, p := range f {
		calls.Go(func() {
			mine := o
			mine.Job = o.Job.share(i, len(f))
			reports[i], errs[i] = callPod(ctx, p, mine)
		})
	}
	calls.Wait()
	return reports, errors.Join(errs...)
}

// load runs j on all pods. As behind a load balancer, each caller makes the same number of checks,
// so the slowest sets the duration, unless j has a rate. CPU time includes the servers.
func (f podSet) load(ctx context.Context, j job, servers []*process) (*result, error) {
	if _, err := f.broadcast(ctx, podRequest{Do: "warm", Job: j}); err != nil {
		return nil, err
	}
	j.Each = 20
	for {
		r, err := f.run(ctx, j, servers)
		if err != nil || r.took >= j.For*3/4 {
			return r, err
		}
		j.Each = int64(float64(j.Each) * min(j.For.Seconds()/r.took.Seconds(), 20))
	}
}

// run sends j.Each checks per caller, or at j.Rate.
func (f podSet) run(ctx context.Context, j job, servers []*process) (out *result, err error) {
	out = newResult()
	out.cpu, err = cpuDuring(slices.Concat(f, servers), func() error {
		_, err := f.broadcast(ctx, podRequest{Do: "run", Job: j})
		return err
	})
	if err != nil {
		return nil, err
	}
	reports, err := f.broadcast(ctx, podRequest{Do: "tell"})
	if err != nil {
		return nil, err
	}
	for _, r := range reports {
		out.Merge(r.Tally)
		out.took = max(out.took, r.Took)
	}
	return out, nil
}
