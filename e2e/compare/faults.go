package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/transport/noriapb"
)

// faultsCommand measures how long checks wait when a cluster with many keys loses a node or starts
// from its saved state:
//
//	cd e2e/compare && go run . faults -keys 10000000
const faultsCommand = "faults"

// A fault disrupts a three-node cluster that is full of spent quotas.
type fault struct {
	name    string
	isSaved bool // the nodes run with --state

	// begin injects the fault, and passes each surviving or new node to watch once it can serve.
	begin func(ctx context.Context, f *faultCluster, watch func(*faultNode)) error
}

func faults() []fault {
	return []fault{
		{name: "kill", begin: signalThird(syscall.SIGKILL)},
		{name: "SIGTERM", begin: signalThird(syscall.SIGTERM)},
		{name: "start", isSaved: true, begin: restartAs(3)},
		{name: "start-as-four", isSaved: true, begin: restartAs(4)},
	}
}

// signalThird signals the third node and waits for its exit.
func signalThird(s syscall.Signal) func(context.Context, *faultCluster, func(*faultNode)) error {
	return func(ctx context.Context, f *faultCluster, watch func(*faultNode)) error {
		watch(f.nodes[0])
		watch(f.nodes[1])
		return f.stop(ctx, 2, s)
	}
}

// restartAs stops all nodes and starts the given number.
func restartAs(nodes int) func(context.Context, *faultCluster, func(*faultNode)) error {
	return func(ctx context.Context, f *faultCluster, watch func(*faultNode)) error {
		if err := f.stop(ctx, 0, syscall.SIGTERM); err != nil {
			return err
		}
		return f.start(ctx, nodes, watch)
	}
}

func measureFaults(ctx context.Context, args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet(faultsCommand, flag.ContinueOnError)
	keys := flags.Int("keys", 200_000, "spend the quotas of `N` keys before each fault")
	only := flags.String("only", "", "measure only the fault with this `NAME`: kill, SIGTERM, start or start-as-four")
	if err := flags.Parse(args); err != nil {
		return err
	}
	var chosen []fault
	for _, f := range faults() {
		if *only == "" || strings.EqualFold(*only, f.name) {
			chosen = append(chosen, f)
		}
	}
	if len(chosen) == 0 || *keys < 1 || flags.NArg() > 0 {
		return fmt.Errorf("arguments are %q, want -keys with 1 or more, and -only with the name of a fault", args)
	}
	dir, err := os.MkdirTemp("", "noria-faults")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := buildNoria(ctx, dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout,
		"| %s | checks | longest wait | refused | degraded | forgotten | ended or ready after | replicas whole after |\n",
		formatCount(int64(*keys))+" keys")
	fmt.Fprintln(stdout, "|---|---:|---:|---:|---:|---:|---:|---:|")
	for _, f := range chosen {
		e, err := f.measure(ctx, binary, dir, *keys)
		if err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		fmt.Fprintf(stdout, "| %s | %d | %.3f s | %d | %d | %d of %d | %.1f s | %.1f s |\n",
			f.name, e.checks, e.longest.Seconds(), e.rejected, e.degraded, e.forgotten, e.sampled, e.changed.Seconds(),
			e.replicated.Seconds())
	}
	return nil
}

// An effect is what clients saw from a fault until replication caught up.
type effect struct {
	mu       sync.Mutex
	checks   int           // guarded by mu
	longest  time.Duration // guarded by mu
	rejected int           // denials and errors; guarded by mu
	degraded int           // guarded by mu

	sampled, forgotten  int           // spent quotas checked at the end, and those that had reset
	changed, replicated time.Duration // from the signal or the start
}

// measure injects f into a new, filled cluster with its files under dir.
func (f fault) measure(ctx context.Context, binary, dir string, keys int) (*effect, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*startTimeout+time.Duration(keys)*time.Minute/1_000_000)
	defer cancel()
	c, err := newFaultCluster(binary, dir, f.isSaved)
	if err != nil {
		return nil, err
	}
	defer c.killAll()
	if err := c.fill(ctx, keys); err != nil {
		return nil, err
	}
	e := &effect{}
	var checks sync.WaitGroup
	watching, stop := context.WithCancel(ctx)
	err = f.begin(ctx, c, func(n *faultNode) { checks.Go(func() { e.watch(ctx, watching.Done(), n) }) })
	e.changed = time.Since(c.changedAt)
	if err == nil {
		err = c.awaitReplicated(ctx)
	}
	e.replicated = time.Since(c.changedAt)
	stop()
	checks.Wait()
	if err != nil {
		return nil, err
	}
	return e, e.countForgotten(ctx, c.nodes[0], keys)
}

const checkInterval = 5 * time.Millisecond

// watch sends n an open loop of checks within their limit, until done is closed.
func (e *effect) watch(ctx context.Context, done <-chan struct{}, n *faultNode) {
	var checks sync.WaitGroup
	defer checks.Wait()
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for i := 0; ; i++ {
		checks.Go(func() {
			began := time.Now()
			resp, err := n.client.Check(ctx, &noriapb.CheckRequest{Key: fmt.Sprintf("user:%s:%d", n.name, i), Limit: "100/m"})
			e.record(time.Since(began), resp, err)
		})
		select {
		case <-done:
			return
		case <-tick.C:
		}
	}
}

func (e *effect) record(took time.Duration, resp *noriapb.CheckResponse, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.checks++
	e.longest = max(e.longest, took)
	if err != nil || !resp.GetAllowed() {
		e.rejected++
	}
	if resp.GetSource() == noriapb.Source_SOURCE_DEGRADED {
		e.degraded++
	}
}

// countForgotten samples about 2,000 spent quotas.
func (e *effect) countForgotten(ctx context.Context, n *faultNode, keys int) error {
	for i := 0; i < keys; i += max(1, keys/2000) {
		resp, err := n.client.Check(ctx, &noriapb.CheckRequest{Key: spentKey(i), Limit: spentLimit})
		if err != nil || resp.GetSource() == noriapb.Source_SOURCE_DEGRADED {
			return fmt.Errorf("check %s at the end: %w", spentKey(i), errors.Join(err, errDegraded))
		}
		e.sampled++
		if resp.GetAllowed() {
			e.forgotten++
		}
	}
	return nil
}
