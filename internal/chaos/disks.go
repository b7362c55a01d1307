package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
	"github.com/noriahq/noria/internal/chaos/oracle"
)

func isDiskFault(kind string) bool { return kind == KillAll || kind == LoseDisk }

// replicationTime is how long restarted nodes get to rebuild replicas.
const replicationTime = 4 * time.Second

// awaitReplicas keeps a disk loss right after a restart from destroying the only copy of a
// partition. It returns false if ctx ends. r.stepMu must be held.
func (r *runner) awaitReplicas(ctx context.Context) bool {
	left := replicationTime - time.Since(r.restarted)
	return left <= 0 || clock.Pause(ctx, left)
}

// loseDisk kills a node, and starts it again with an empty disk. r.stepMu must be held.
func (r *runner) loseDisk(ctx context.Context, node string) error {
	if !r.awaitReplicas(ctx) {
		return ctx.Err()
	}
	fault, err := r.stopNode(ctx, LoseDisk, Kill, node, func() {})
	if err == nil {
		err = r.load.saver.LoseDisk(ctx, node)
	}
	if err == nil {
		err = r.startNode(ctx, node)
	}
	r.finishFault(fault, err)
	r.restarted, r.hadEmptyDisk = time.Now(), true
	return err
}

// fillDisk makes a node's writes fail for s.For. r.stepMu must be held.
func (r *runner) fillDisk(ctx context.Context, node string, s Step, background *sync.WaitGroup) error {
	disks := r.fleet.(DiskFiller) // see Plan.checkCapabilities
	fault := r.beginFault(FillDisk, node)
	if err := disks.SetDiskFull(ctx, node, true); err != nil {
		r.finishFault(fault, err)
		return err
	}
	r.updateFault(fault, func(f *Fault) { f.Down = r.now() })
	background.Go(func() {
		clock.Pause(ctx, s.For)
		err := r.withStepLock(func() error { return disks.SetDiskFull(context.WithoutCancel(ctx), node, false) })
		if err != nil {
			r.addUndone(s, oneLine(err))
		}
		r.finishFault(fault, err)
	})
	return nil
}

// killAll crashes and restarts the whole cluster. r.stepMu must be held.
func (r *runner) killAll(ctx context.Context, s Step) error {
	nodes := slices.Sorted(slices.Values(r.up))
	lost, err := r.pickDisk(s, nodes)
	if err != nil {
		return err
	}
	// After a disk loss, an in-order start would leave the only copy of some partitions down despite a quorum.
	if (lost != "" || r.hadEmptyDisk && s.How == InOrder) && !r.awaitReplicas(ctx) {
		return ctx.Err()
	}
	fault := r.beginFault(KillAll, "")
	err = r.killTogether(ctx)
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Note = r.now(), "start "+s.How+either(lost == "", "", ", "+lost+" with an empty disk")
	})
	if err == nil && lost != "" {
		err = r.load.saver.LoseDisk(ctx, lost)
	}
	if err == nil {
		err = r.restartAll(ctx, fault, s, nodes, lost)
	}
	r.finishFault(fault, err)
	r.restarted, r.hadEmptyDisk = time.Now(), lost != ""
	return err
}

// pickDisk returns the node that loses its disk in s, or "".
func (r *runner) pickDisk(s Step, nodes []string) (string, error) {
	if s.LoseDisk != Any {
		return s.LoseDisk, nil
	}
	holders, first := slices.DeleteFunc(slices.Clone(nodes), r.plan.isGateway), either(s.How == InOrder, 1, 0)
	if len(holders) <= first {
		return "", errors.New("there are too few nodes to lose a disk")
	}
	return holders[first+r.rng.IntN(len(holders)-first)], nil
}

// restartAll starts the nodes after a kill-all, and records when quorum returns. lost has an empty
// disk. r.stepMu must be held.
func (r *runner) restartAll(ctx context.Context, fault int, s Step, nodes []string, lost string) error {
	for wave := range slices.Chunk(nodes, either(s.How == InOrder, 1, len(nodes))) {
		if len(r.up) > 0 && !clock.Pause(ctx, s.Every) {
			return ctx.Err()
		}
		if err := r.startWave(ctx, wave); err != nil {
			return err
		}
		saved := slices.DeleteFunc(slices.Clone(r.up), func(n string) bool { return n == lost || r.plan.isGateway(n) })
		r.updateFault(fault, func(f *Fault) {
			if f.Majority == 0 && (2*len(saved) > f.Holders || len(r.up) == len(nodes)) {
				f.Majority = r.now()
			}
		})
		for _, node := range wave {
			r.balancer.enable(node)
		}
	}
	return nil
}

// killTogether requires r.stepMu.
func (r *runner) killTogether(ctx context.Context) error {
	err := forAll(r.up, func(_ int, node string) error {
		defer r.balancer.disable(node)
		return r.signalNode(ctx, Kill, node)
	})
	r.up = nil
	if err != nil {
		r.nodeFailures = append(r.nodeFailures, fmt.Sprintf("kill of all: %v", err))
	}
	return err
}

// startWave restarts nodes concurrently. A failure is a violation. r.stepMu must be held.
func (r *runner) startWave(ctx context.Context, nodes []string) error {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	if err := r.load.saver.StartTogether(starting, nodes); err != nil {
		if ctx.Err() == nil {
			r.nodeFailures = append(r.nodeFailures, fmt.Sprintf("nodes did not start again: %v", err))
		}
		return err
	}
	r.up = append(r.up, nodes...)
	return nil
}

// forAll calls do concurrently for all nodes.
func forAll(nodes []string, do func(i int, node string) error) error {
	errs := make([]error, len(nodes))
	var g sync.WaitGroup
	for i, node := range nodes {
		g.Go(func() {
			if err := do(i, node); err != nil {
				errs[i] = fmt.Errorf("%s: %w", node, err)
			}
		})
	}
	g.Wait()
	return errors.Join(errs...)
}

// isBeforeQuorum reports whether s overlaps the time from a kill-all until quorum returned.
func (h *History) isBeforeQuorum(s oracle.Span) bool {
	return slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return f.Kind == KillAll && s.To >= f.Began && (f.Majority == 0 || s.From <= f.Majority+f.Late)
	})
}

// A persistentCluster has state directories.
type persistentCluster struct{ *processCluster }

// StartTogether implements Saver.
func (f *persistentCluster) StartTogether(ctx context.Context, nodes []string) error {
	gossip, err := launch.FreeAddrs(len(nodes))
	if err != nil {
		return err
	}
	hosts := make([]string, len(nodes))
	for i, node := range nodes {
		if hosts[i], err = f.hostOf(ctx, node); err != nil {
			return err
		}
		_, port, _ := net.SplitHostPort(gossip[i]) // FreeAddrs returns valid addresses
		gossip[i] = net.JoinHostPort(hosts[i], port)
	}
	seeds := append(f.seeds(), gossip...)
	return forAll(nodes, func(i int, node string) error {
		return f.start(ctx, node, launch.ServeArgs(node, hosts[i], seeds, "--gossip", gossip[i]))
	})
}

// LoseDisk implements Saver.
func (f *persistentCluster) LoseDisk(_ context.Context, node string) error {
	if _, err := f.node(node); err != nil {
		return err
	}
	return os.RemoveAll(filepath.Join(f.config.State, node))
}

// Settle implements Saver.
func (f *persistentCluster) Settle(ctx context.Context, node string, checks []Check) error {
	a, err := f.clientFor(node, checks[0].Client&^1) // even clients use gRPC
	if err != nil {
		return err
	}
	return a.(nodeapi.GRPC).Settle(ctx, requestsOf(checks))
}
