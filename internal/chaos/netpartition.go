package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// A network partition is partial if it is one-way or some node reaches both sides. Fault.Hit marks
// the keys that the minority held.

// startCut begins a cut (a network partition) between node's side and the others.
func (r *runner) startCut(ctx context.Context, node string, s Step) error {
	side, others := r.cutSides(node, s)
	var minority []string
	var hit []bool
	if a, b := r.plan.countHolders(side), r.plan.countHolders(others); a != b && !r.isPartial(side, others, s) {
		minority = either(a < b, side, others)
	}
	if len(minority) > 0 {
		hit, _ = r.heldKeys(ctx, minority...) // nil counts as all keys
	}
	fault := r.beginCut(node, side, others, s)
	err := r.blockTraffic(ctx, side, others, s)
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Hit = r.now(), hit
		if len(minority) > 0 && !f.Rule.PeerOnly {
			f.Side = minority
		}
	})
	return err
}

// beginCut records the start of a cut or flap and returns the fault's index. r.stepMu must be held.
func (r *runner) beginCut(node string, side, others []string, s Step) int {
	fault := r.beginFault(s.Do, node)
	r.cuts = append(r.cuts, fault)
	r.updateFault(fault, func(f *Fault) {
		f.Apart, f.Rule, f.Partial = [2][]string{side, others}, s.rule(), r.isPartial(side, others, s)
		f.Note = fmt.Sprintf("%s %s %s%s%s", strings.Join(side, ", "), either(s.OneWay, "to", "and"), strings.Join(others, ", "),
			either(f.Rule.Reject, "; a firewall rejects the traffic", ""), either(f.Rule.PeerOnly, "; peer port only", ""))
	})
	return fault
}

// isPartial returns the value of Fault.Partial for s. r.stepMu must be held.
func (r *runner) isPartial(side, others []string, s Step) bool {
	return s.OneWay || len(side)+len(others) < len(r.up)
}

// countHolders counts the non-gateway nodes, which determine the side with a quorum.
func (p Plan) countHolders(nodes []string) int {
	return len(slices.DeleteFunc(slices.Clone(nodes), p.isGateway))
}

func (r *runner) cutSides(node string, s Step) (side, others []string) {
	side = append([]string{node}, slices.DeleteFunc(slices.Clone(s.With), func(n string) bool { return n == node })...)
	others = s.To
	if len(others) == 0 {
		others = r.up
	}
	return side, slices.DeleteFunc(slices.Clone(others), func(n string) bool { return slices.Contains(side, n) })
}

// blockTraffic blocks both directions, or with s.OneWay only that from side to others.
func (r *runner) blockTraffic(ctx context.Context, side, others []string, s Step) error {
	cut := r.fleet.(Cutter).Cut // ensured by Plan.Check
	if rule := s.rule(); rule != (Rule{}) {
		cut = func(ctx context.Context, from, to string) error { return r.fleet.(Firewall).Block(ctx, from, to, rule) }
	}
	for _, n := range side {
		for _, o := range others {
			if err := cut(ctx, n, o); err != nil {
				return err
			}
			if s.OneWay {
				continue
			}
			if err := cut(ctx, o, n); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *runner) healCuts(ctx context.Context) error {
	healing := r.now()
	err := r.fleet.(Cutter).Heal(ctx) // ensured by Plan.Check
	for _, fault := range r.cuts {
		r.updateFault(fault, func(f *Fault) { f.Healing, f.Over = healing, r.now() })
	}
	r.cuts = nil
	return err
}

// flap cuts and heals the network repeatedly.
func (r *runner) flap(ctx context.Context, node string, s Step) {
	r.stepMu.Lock()
	side, others := r.cutSides(node, s)
	fault := r.beginCut(node, side, others, s)
	r.stepMu.Unlock()
	var wrong error
	for at := time.Duration(0); at < s.For && wrong == nil; at += s.Every {
		began := time.Now()
		wrong = r.withStepLock(func() error { return r.blockTraffic(ctx, side, others, s) })
		r.updateFault(fault, func(f *Fault) {
			if f.Down == 0 {
				f.Down = r.now()
			}
		})
		awake := clock.Pause(ctx, s.Every/2)
		err := r.withStepLock(func() error { return r.fleet.(Cutter).Heal(context.WithoutCancel(ctx)) })
		if wrong == nil {
			wrong = err
		}
		if !awake || !clock.Pause(ctx, s.Every-time.Since(began)) {
			break
		}
	}
	r.stepMu.Lock()
	defer r.stepMu.Unlock()
	r.cuts = slices.DeleteFunc(r.cuts, func(f int) bool { return f == fault })
	if wrong != nil && ctx.Err() == nil {
		r.addUndone(s, oneLine(wrong))
	}
	r.finishFault(fault, wrong)
}

func (r *runner) withStepLock(f func() error) error {
	r.stepMu.Lock()
	defer r.stepMu.Unlock()
	return f()
}
