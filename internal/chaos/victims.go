package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/noriahq/noria/cluster/clock"
)

// resolveNode returns the node that s affects.
func (r *runner) resolveNode(ctx context.Context, s Step) (string, error) {
	awake := slices.DeleteFunc(slices.Clone(r.up), r.frozen.has)
	if s.Do == LoseDisk || s.Do == FillDisk {
		awake = slices.DeleteFunc(awake, r.plan.isGateway)
	}
	switch {
	case s.HolderOf != "":
		l, ok := r.fleet.(Locator)
		if !ok {
			return "", errors.New("this cluster cannot look up a key's holder")
		}
		var key int
		_, _ = fmt.Sscanf(s.HolderOf, "k%d", &key) // Plan.Check has validated the key's name
		holders, err := l.Holders(ctx, []Check{r.load.zeroCostCheck(key)}, "")
		if err != nil {
			return "", fmt.Errorf("holder of %s: %w", s.HolderOf, err)
		}
		if !slices.Contains(r.up, holders[0]) {
			return "", fmt.Errorf("holder of %s is %q, which is not up", s.HolderOf, holders[0])
		}
		return holders[0], nil
	case s.Node == Any && len(awake) == 0:
		return "", errors.New("all nodes are frozen")
	case s.Node == Any:
		return awake[r.rng.IntN(len(awake))], nil
	case !slices.Contains(r.up, s.Node):
		return "", fmt.Errorf("%s is not up", s.Node)
	}
	return s.Node, nil
}

// maxHolderLookups keeps the lookup from going stale before the kill.
const maxHolderLookups = 50_000

// heldKeys reports by key whether one of the nodes holds it, or returns nil and the reason.
func (r *runner) heldKeys(ctx context.Context, nodes ...string) (hit []bool, why string) {
	l, ok := r.fleet.(Locator)
	if !ok {
		return nil, ""
	}
	if r.plan.Keys > maxHolderLookups {
		return nil, "the holders are unknown, so the checker assumes that it held every key"
	}
	checks := make([]Check, r.plan.Keys)
	for i := range checks {
		checks[i] = r.load.zeroCostCheck(i)
	}
	holders, err := l.Holders(ctx, checks, nodes[0])
	if err != nil {
		return nil, fmt.Sprintf("the holders are unknown, so the checker assumes that it held every key: %v", err)
	}
	hit = make([]bool, len(checks))
	for i, h := range holders {
		hit[i] = slices.Contains(nodes, h) || h == ""
	}
	return hit, ""
}

// planKills picks s.Kills, other than node, and returns a function that kills them after s.After.
// r.stepMu must be held.
func (r *runner) planKills(ctx context.Context, s Step, node string, background *sync.WaitGroup) (begin func(), err error) {
	if len(s.Kills) == 0 {
		return func() {}, nil
	}
	victims, err := r.pickVictims(s.Kills, node)
	if err != nil {
		return nil, err
	}
	r.up = slices.DeleteFunc(r.up, func(n string) bool { return slices.Contains(victims, n) }) // later steps must not choose them
	return func() {
		for _, n := range victims {
			background.Go(func() {
				kill := Step{At: s.At + s.After, Do: Kill, Node: n}
				if !clock.Pause(ctx, s.After) {
					r.addUndone(kill, endReason(ctx)+" before it began")
				} else if err := r.killConcurrently(ctx, n, fmt.Sprintf("concurrent with %s %s", s.Do, node)); err != nil {
					r.addUndone(kill, oneLine(err))
				}
			})
		}
	}, nil
}

// pickVictims resolves names to running nodes other than node.
func (r *runner) pickVictims(names []string, node string) ([]string, error) {
	free := slices.DeleteFunc(slices.Clone(r.up), func(n string) bool {
		return n == node || r.frozen.has(n) || r.plan.isGateway(n) || slices.Contains(names, n)
	})
	var victims []string
	for _, n := range names {
		if n == Any {
			if len(free) == 0 {
				return nil, errors.New("too few other nodes are running")
			}
			i := r.rng.IntN(len(free))
			n = free[i]
			free = slices.Delete(free, i, i+1) // overwrites free[i]
		} else if n == node || !slices.Contains(r.up, n) {
			return nil, fmt.Errorf("%s is not a running node other than %s", n, node)
		}
		victims = append(victims, n)
	}
	return victims, nil
}

// killConcurrently kills a node during another fault. It skips the holder lookup, because
// partitions are moving.
func (r *runner) killConcurrently(ctx context.Context, node, why string) error {
	fault := r.beginFault(Kill, node)
	r.updateFault(fault, func(f *Fault) { f.Beside, f.Note = true, why })
	err := r.signalNode(ctx, Kill, node)
	r.balancer.disable(node)
	r.updateFault(fault, func(f *Fault) { f.Down = r.now(); f.Over = f.Down })
	if err != nil {
		r.stepMu.Lock()
		defer r.stepMu.Unlock()
		r.nodeFailures = append(r.nodeFailures, fmt.Sprintf("kill of %s: %v", node, err))
	}
	return err
}
