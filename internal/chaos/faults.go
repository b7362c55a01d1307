package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// This file executes the steps of a Plan. For each Fault it records when it took effect
// (Down), when it ended (Over), when the cluster converged (Calm), and which keys the node held
// (Hit). A cut is a network partition.

// runStep executes s. Timed steps continue in the background.
func (r *runner) runStep(ctx context.Context, s Step, background *sync.WaitGroup) error {
	r.stepMu.Lock()
	defer r.stepMu.Unlock()
	r.mu.Lock()
	r.holders = r.plan.countHolders(r.up)
	r.mu.Unlock()
	switch s.Do {
	case Deploy:
		return r.deploy(ctx)
	case KillAll:
		return r.killAll(ctx, s)
	case Join:
		return r.joinNode(ctx, s, background)
	case Rolling:
		return r.rollingRestart(ctx)
	case Heal:
		return r.healCuts(ctx)
	case HangUp:
		return r.hangUp(ctx, s, background)
	}
	node, err := r.resolveNode(ctx, s)
	if err != nil {
		return err
	}
	began, err := either(s.Pauses == "", r.planKills, r.planPause)(ctx, s, node, background)
	if err != nil {
		return err
	}
	switch s.Do {
	case Leave:
		_, err = r.stopNode(ctx, Leave, Leave, node, began)
		return err
	case Kill:
		_, err = r.stopNode(ctx, Kill, Kill, node, began)
		return err
	case Restart:
		_, err = r.restartNode(ctx, fmt.Sprintf("%s (%s)", Restart, s.How), s.How, node)
		return err
	case LoseDisk:
		return r.loseDisk(ctx, node)
	case FillDisk:
		return r.fillDisk(ctx, node, s, background)
	case Pause:
		return r.pauseNode(ctx, node, s, background, began)
	case Throttle:
		r.throttleNode(ctx, node, s, background)
	case Cut:
		return r.startCut(ctx, node, s)
	case Flap:
		background.Go(func() { r.flap(ctx, node, s) })
	}
	return nil
}

// now returns the time since the first request.
func (r *runner) now() time.Duration { return time.Since(r.load.base) }

// beginFault records a fault and returns its index.
func (r *runner) beginFault(kind, node string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.currentFault = kind
	if node != "" {
		r.currentFault += " " + node
	}
	r.faults = append(r.faults, Fault{Kind: kind, Node: node, Began: r.now(), Holders: r.holders})
	return len(r.faults) - 1
}

func (r *runner) updateFault(fault int, change func(*Fault)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.faults[fault])
}

func (r *runner) finishFault(fault int, err error) {
	r.updateFault(fault, func(f *Fault) {
		now := r.now()
		if f.Down == 0 {
			f.Down = now
		}
		f.Over = now
		if err != nil {
			f.Note = err.Error()
		}
	})
}

// joinNode starts a node, by default with the next free name.
func (r *runner) joinNode(ctx context.Context, s Step, background *sync.WaitGroup) error {
	node := s.Node
	if slices.Contains(r.up, node) {
		return fmt.Errorf("%s is already up", node)
	}
	for i := 0; node == ""; i++ {
		if !slices.Contains(r.up, nodeName(i)) {
			node = nodeName(i)
		}
	}
	began, err := r.planPause(ctx, s, node, background)
	if err != nil {
		return err
	}
	fault := r.beginFault(Join, node)
	began()
	err = r.startNode(ctx, node)
	r.finishFault(fault, err)
	return err
}

// startNode records a failed start as a violation.
func (r *runner) startNode(ctx context.Context, node string) error {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	if err := r.fleet.Start(starting, node); err != nil {
		err = fmt.Errorf("%s did not start: %w", node, err)
		if ctx.Err() == nil {
			r.nodeFailures = append(r.nodeFailures, err.Error())
		}
		return err
	}
	r.up = append(r.up, node)
	r.balancer.enable(node)
	return nil
}

// drainWait separates a node's last request from its stop. Otherwise a request could race with the
// closing connection, which no server can prevent.
const drainWait = 100 * time.Millisecond

// drainNode stops sending requests to node and waits for those in flight, like a load balancer.
func (r *runner) drainNode(ctx context.Context, node string) {
	r.balancer.disable(node)
	for end := time.Now().Add(r.plan.Timeout); clock.Pause(ctx, drainWait) && r.balancer.isBusy(node) && time.Now().Before(end); {
	}
}

// stopNode records a fault, calls began, and stops node. how is Kill or Leave.
func (r *runner) stopNode(ctx context.Context, kind, how, node string, began func()) (fault int, err error) {
	var hit []bool
	var why string
	if how == Kill {
		hit, why = r.heldKeys(ctx, node)
	} else {
		r.drainNode(ctx, node)
	}
	fault = r.beginFault(kind, node)
	r.updateFault(fault, func(f *Fault) { f.Hit, f.Note = hit, why })
	began()
	err = r.signalNode(ctx, how, node)
	if err != nil {
		r.nodeFailures = append(r.nodeFailures, fmt.Sprintf("%s of %s: %v", how, node, err))
	}
	r.balancer.disable(node)
	r.up = slices.DeleteFunc(r.up, func(n string) bool { return n == node })
	r.updateFault(fault, func(f *Fault) { f.Down = r.now(); f.Over = f.Down })
	return fault, err
}

// stopWait bounds a node's exit. It is below the minute after which package launch takes a process
// for ended if only its shell is.
const stopWait = 50 * time.Second

// signalNode stops node and waits for its exit, even if ctx ends. how is Kill or Leave.
func (r *runner) signalNode(ctx context.Context, how, node string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopWait)
	defer cancel()
	defer r.frozen.remove(node)
	err := either(how == Kill, r.fleet.Kill, r.fleet.Leave)(ctx, node)
	if err != nil && ctx.Err() != nil && how == Leave {
		return fmt.Errorf("%s hangs on SIGTERM: it did not exit within %v; give its shutdown a timeout", node, stopWait)
	}
	return err
}

func (r *runner) restartNode(ctx context.Context, kind, how, node string) (fault int, err error) {
	fault, err = r.stopNode(ctx, kind, how, node, func() {})
	if err != nil {
		return fault, err
	}
	err = r.startNode(ctx, node)
	r.finishFault(fault, err)
	return fault, err
}

// rollingRestart waits for convergence after each node, like an orchestrator.
func (r *runner) rollingRestart(ctx context.Context) error {
	for _, node := range slices.Clone(r.up) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if r.frozen.has(node) {
			return fmt.Errorf("%s is frozen", node)
		}
		fault, err := r.restartNode(ctx, Rolling, Leave, node)
		if err != nil {
			return err
		}
		calm, cancel := context.WithTimeout(ctx, startWait)
		err = r.waitConverged(calm)
		cancel()
		if err != nil {
			return err
		}
		r.updateFault(fault, func(f *Fault) { f.Calm = r.now() })
	}
	return nil
}
