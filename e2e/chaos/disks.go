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

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
	"github.com/noriahq/noria/e2e/oracle"
)

// isDiskFault reports whether a fault of the kind tests what nodes keep on their disks.
func isDiskFault(kind string) bool { return kind == KillAll || kind == LoseDisk }

// copyTime is the time that nodes get after a start to make the second copy of each partition.
const copyTime = 4 * time.Second

// awaitCopies delays the loss of a disk if nodes have just started, because it would take the only copy of some partitions. It
// returns false if ctx has ended. r.act must be held.
func (r *runner) awaitCopies(ctx context.Context) bool {
	left := copyTime - time.Since(r.restarted)
	return left <= 0 || loadgen.Sleep(ctx, left)
}

// loseDisk kills a node, and starts it again with an empty disk. r.act must be held.
func (r *runner) loseDisk(ctx context.Context, node string) error {
	if !r.awaitCopies(ctx) {
		return ctx.Err()
	}
	fault, err := r.endNode(ctx, LoseDisk, Kill, node, func() {})
	if err == nil {
		err = r.load.saver.LoseDisk(ctx, node)
	}
	if err == nil {
		err = r.startMore(ctx, node)
	}
	r.finishFault(fault, err)
	r.restarted = time.Now()
	return err
}

// fillDisk makes a node's writes fail for s.For. r.act must be held.
func (r *runner) fillDisk(ctx context.Context, node string, s Step, lasting *sync.WaitGroup) error {
	disks := r.fleet.(DiskFiller) // see Plan.checkFleet
	fault := r.beginFault(FillDisk, node)
	if err := disks.SetDiskFull(ctx, node, true); err != nil {
		r.finishFault(fault, err)
		return err
	}
	r.updateFault(fault, func(f *Fault) { f.Down = r.now() })
	lasting.Go(func() {
		loadgen.Sleep(ctx, s.For)
		err := r.withFleet(func() error { return disks.SetDiskFull(context.WithoutCancel(ctx), node, false) })
		if err != nil {
			r.addUndone(s, oneLine(err))
		}
		r.finishFault(fault, err)
	})
	return nil
}

// killAll kills all nodes at the same time, and starts them again. r.act must be held.
func (r *runner) killAll(ctx context.Context, s Step) error {
	nodes := slices.Sorted(slices.Values(r.up))
	lost, err := r.pickDisk(s, nodes)
	if err != nil {
		return err
	}
	if lost != "" && !r.awaitCopies(ctx) {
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
		err = r.startAgain(ctx, fault, s, nodes, lost)
	}
	r.finishFault(fault, err)
	r.restarted = time.Now()
	return err
}

// pickDisk returns the one of the nodes that loses its disk in the kill-all s, or "" for none.
func (r *runner) pickDisk(s Step, nodes []string) (string, error) {
	if s.LoseDisk != Any {
		return s.LoseDisk, nil
	}
	holders, first := slices.DeleteFunc(slices.Clone(nodes), r.plan.isGateway), either(s.How == InOrder, 1, 0)
	if len(holders) <= first {
		return "", errors.New("there are too few nodes to lose a disk")
	}
	return holders[first+r.pick.IntN(len(holders)-first)], nil
}

// startAgain starts the nodes after the kill-all s, and records when a majority is back. The node lost has an empty disk.
// r.act must be held.
func (r *runner) startAgain(ctx context.Context, fault int, s Step, nodes []string, lost string) error {
	for wave := range slices.Chunk(nodes, either(s.How == InOrder, 1, len(nodes))) {
		if len(r.up) > 0 && !loadgen.Sleep(ctx, s.Every) {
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
			r.seats.enable(node)
		}
	}
	return nil
}

// killTogether kills all nodes at the same time. r.act must be held.
func (r *runner) killTogether(ctx context.Context) error {
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), startWait)
	defer cancel()
	err := forAll(r.up, func(_ int, node string) error {
		defer r.seats.disable(node)
		return r.fleet.Kill(ending, node)
	})
	r.up = nil
	if err != nil {
		r.fallen = append(r.fallen, fmt.Sprintf("kill of all: %v", err))
	}
	return err
}

// startWave starts nodes together after a kill-all. If that fails, the fleet has broken a promise. r.act must be held.
func (r *runner) startWave(ctx context.Context, nodes []string) error {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	if err := r.load.saver.StartTogether(starting, nodes); err != nil {
		if ctx.Err() == nil {
			r.fallen = append(r.fallen, fmt.Sprintf("nodes did not start again: %v", err))
		}
		return err
	}
	r.up = append(r.up, nodes...)
	return nil
}

// forAll calls do for all nodes at the same time, and returns the errors with the names of their nodes.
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

// isBeforeMajority reports whether no majority ran, after a kill-all, at some moment of the span.
func (h *History) isBeforeMajority(s oracle.Span) bool {
	return slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return f.Kind == KillAll && s.To >= f.Began && (f.Majority == 0 || s.From <= f.Majority+f.Late)
	})
}

// A savingFleet is a fleet whose nodes have state directories.
type savingFleet struct{ *fleet }

// StartTogether implements Saver.
func (f *savingFleet) StartTogether(ctx context.Context, nodes []string) error {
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
func (f *savingFleet) LoseDisk(_ context.Context, node string) error {
	if _, err := f.node(node); err != nil {
		return err
	}
	return os.RemoveAll(filepath.Join(f.config.State, node))
}

// Settle implements Saver.
func (f *savingFleet) Settle(ctx context.Context, node string, checks []Check) error {
	a, err := f.askerOf(node, checks[0].Client&^1) // clients with even numbers use gRPC
	if err != nil {
		return err
	}
	return a.(nodeapi.GRPC).Settle(ctx, requestsOf(checks))
}
