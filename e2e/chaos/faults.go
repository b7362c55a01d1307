package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// breakFleet carries out the plan's steps until ctx ends. It returns when all frozen nodes have resumed and all cuts of
// steps with a duration are healed. Only the end of run interrupts a kill-all or a lose-disk, because budgets are read afterwards.
func (r *runner) breakFleet(run, ctx context.Context) {
	var lasting sync.WaitGroup
	defer lasting.Wait()
	for _, i := range r.plan.order() {
		s := r.plan.Steps[i]
		if !loadgen.Sleep(ctx, time.Until(r.load.base.Add(s.At))) {
			r.addUndone(s, "the run ended before it began")
		} else if err := r.runStep(either(isDiskFault(s.Do), run, ctx), s, &lasting); err != nil {
			r.addUndone(s, either(ctx.Err() == nil, oneLine(err), "the run ended before it was complete"))
		}
	}
}

// runStep carries out s. A step with a duration continues in a goroutine, which the given WaitGroup tracks.
func (r *runner) runStep(ctx context.Context, s Step, lasting *sync.WaitGroup) error {
	r.act.Lock()
	defer r.act.Unlock()
	r.mu.Lock()
	r.holders = r.plan.countHolders(r.up)
	r.mu.Unlock()
	switch s.Do {
	case Deploy:
		return r.deploy(ctx)
	case KillAll:
		return r.killAll(ctx, s)
	case Join:
		return r.joinNode(ctx, s.Node)
	case Rolling:
		return r.rollingRestart(ctx)
	case Heal:
		return r.healCuts(ctx)
	case HangUp:
		return r.hangUp(ctx, s, lasting)
	}
	node, err := r.resolveNode(ctx, s)
	if err != nil {
		return err
	}
	began, err := r.planKills(ctx, s, node, lasting)
	if err != nil {
		return err
	}
	switch s.Do {
	case Leave:
		_, err = r.endNode(ctx, Leave, Leave, node, began)
		return err
	case Kill:
		_, err = r.endNode(ctx, Kill, Kill, node, began)
		return err
	case Restart:
		_, err = r.restartNode(ctx, fmt.Sprintf("%s (%s)", Restart, s.How), s.How, node)
		return err
	case LoseDisk:
		return r.loseDisk(ctx, node)
	case FillDisk:
		return r.fillDisk(ctx, node, s, lasting)
	case Pause:
		return r.pauseNode(ctx, node, s.For, lasting, began)
	case Throttle:
		r.throttleNode(ctx, node, s, lasting)
	case Cut:
		return r.startCut(ctx, node, s)
	case Flap:
		lasting.Go(func() { r.flap(ctx, node, s) })
	}
	return nil
}

// now returns the time since the first request.
func (r *runner) now() time.Duration { return time.Since(r.load.base) }

// beginFault records a fault that begins at this moment, and returns its index.
func (r *runner) beginFault(kind, node string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.doing = kind
	if node != "" {
		r.doing += " " + node
	}
	r.faults = append(r.faults, Fault{Kind: kind, Node: node, Began: r.now(), Holders: r.holders})
	return len(r.faults) - 1
}

// updateFault changes a fault.
func (r *runner) updateFault(fault int, change func(*Fault)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.faults[fault])
}

// finishFault records that a fault is over, and the error if there was one.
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

// addUndone records that s did not happen, or did not come to its end.
func (r *runner) addUndone(s Step, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.undone = append(r.undone, Undone{Do: s.Do, Node: s.Node, At: s.At.Seconds(), Why: why})
}

// joinNode starts a node. If node is "", it uses the next free name.
func (r *runner) joinNode(ctx context.Context, node string) error {
	if slices.Contains(r.up, node) {
		return fmt.Errorf("%s is already up", node)
	}
	for i := 0; node == ""; i++ {
		if !slices.Contains(r.up, name(i)) {
			node = name(i)
		}
	}
	fault := r.beginFault(Join, node)
	err := r.startMore(ctx, node)
	r.finishFault(fault, err)
	return err
}

// startMore starts one more node. If that fails, the fleet has broken a promise.
func (r *runner) startMore(ctx context.Context, node string) error {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	if err := r.fleet.Start(starting, node); err != nil {
		if ctx.Err() == nil {
			r.fallen = append(r.fallen, fmt.Sprintf("%s did not start: %v", node, err))
		}
		return err
	}
	r.up = append(r.up, node)
	r.seats.enable(node)
	return nil
}

// drainWait is the least time between the last request to a node and its stop. Without it, a request could be on its way to a
// connection that is about to be closed, which no server can prevent.
const drainWait = 100 * time.Millisecond

// drainNode makes clients stop sending requests to node, and waits for the requests under way. An operator has the same effect by
// taking a node out of the load balancer before stopping it.
func (r *runner) drainNode(ctx context.Context, node string) {
	r.seats.disable(node)
	for end := time.Now().Add(r.plan.Timeout); loadgen.Sleep(ctx, drainWait) && r.seats.isBusy(node) && time.Now().Before(end); {
	}
}

// endNode ends a node, and records a fault of the given kind. The argument how is Kill or Leave. The callback began runs
// when the fault begins.
func (r *runner) endNode(ctx context.Context, kind, how, node string, began func()) (fault int, err error) {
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
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), startWait)
	defer cancel()
	if how == Kill {
		err = r.fleet.Kill(ending, node)
	} else {
		err = r.fleet.Leave(ending, node)
	}
	if err != nil {
		r.fallen = append(r.fallen, fmt.Sprintf("%s of %s: %v", how, node, err))
	}
	r.seats.disable(node)
	r.up = slices.DeleteFunc(r.up, func(n string) bool { return n == node })
	delete(r.frozen, node)
	r.updateFault(fault, func(f *Fault) { f.Down = r.now(); f.Over = f.Down })
	return fault, err
}

// restartNode ends a node and starts it again.
func (r *runner) restartNode(ctx context.Context, kind, how, node string) (fault int, err error) {
	fault, err = r.endNode(ctx, kind, how, node, func() {})
	if err != nil {
		return fault, err
	}
	err = r.startMore(ctx, node)
	r.finishFault(fault, err)
	return fault, err
}

// rollingRestart restarts all nodes, one after the other, and waits after each until all nodes agree, as an
// orchestrator does.
func (r *runner) rollingRestart(ctx context.Context) error {
	for _, node := range slices.Clone(r.up) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if _, ok := r.frozen[node]; ok {
			continue
		}
		fault, err := r.restartNode(ctx, Rolling, Leave, node)
		if err != nil {
			return err
		}
		calm, cancel := context.WithTimeout(ctx, startWait)
		err = r.waitSettled(calm)
		cancel()
		if err != nil {
			return err
		}
		r.updateFault(fault, func(f *Fault) { f.Calm = r.now() })
	}
	return nil
}

// pauseNode freezes a node for a time. The callback began runs when the fault begins.
func (r *runner) pauseNode(ctx context.Context, node string, long time.Duration, lasting *sync.WaitGroup, began func()) error {
	if _, ok := r.frozen[node]; ok {
		return fmt.Errorf("%s is already frozen", node)
	}
	hit, why := r.heldKeys(ctx, node)
	fault := r.beginFault(Pause, node)
	r.updateFault(fault, func(f *Fault) { f.Hit, f.Note = hit, why })
	began()
	if err := r.fleet.Pause(ctx, node); err != nil {
		r.finishFault(fault, err)
		return err
	}
	r.frozen[node] = fault
	r.updateFault(fault, func(f *Fault) {
		f.Down = r.now()
		if len(r.up) > 2 {
			f.Side = []string{node}
		}
	})
	lasting.Go(func() {
		loadgen.Sleep(ctx, long)
		r.act.Lock()
		defer r.act.Unlock()
		if r.frozen[node] != fault || !slices.Contains(r.up, node) {
			r.finishFault(fault, nil) // the node was killed in the meantime
			return
		}
		delete(r.frozen, node)
		r.finishFault(fault, r.fleet.Resume(context.WithoutCancel(ctx), node))
	})
	return nil
}

// frozenNodes returns the frozen nodes.
func (r *runner) frozenNodes() []string {
	var nodes []string
	for n := range r.frozen {
		nodes = append(nodes, n)
	}
	return nodes
}
