package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// startCut disconnects the given node and the nodes on its side from all others.
func (r *runner) startCut(ctx context.Context, node string, s Step) error {
	side, others := r.cutSides(node, s)
	var minority []string
	var hit []bool
	if a, b := r.plan.countHolders(side), r.plan.countHolders(others); a != b && !r.isPartial(side, others, s) {
		minority = either(a < b, side, others)
	}
	if len(minority) > 0 {
		hit, _ = r.heldKeys(ctx, minority...) // without it, the cut counts for all keys
	}
	fault := r.beginCut(node, side, others, s)
	err := r.sever(ctx, side, others, s)
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Hit = r.now(), hit
		if len(minority) > 0 && !f.Rule.PeerOnly {
			f.Side = minority
		}
	})
	return err
}

// beginCut records the beginning of s, a cut or a flap, and returns the fault's index. r.act must be held.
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

// isPartial returns the value of Fault.Partial for s. r.act must be held.
func (r *runner) isPartial(side, others []string, s Step) bool {
	return s.OneWay || len(side)+len(others) < len(r.up)
}

// countHolders returns how many of the given nodes hold keys. After a cut, the side with more such nodes continues.
func (p Plan) countHolders(nodes []string) int {
	return len(slices.DeleteFunc(slices.Clone(nodes), p.isGateway))
}

// cutSides returns the nodes on node's side of a cut, and those on the other side.
func (r *runner) cutSides(node string, s Step) (side, others []string) {
	side = append([]string{node}, slices.DeleteFunc(slices.Clone(s.With), func(n string) bool { return n == node })...)
	others = s.To
	if len(others) == 0 {
		others = r.up
	}
	return side, slices.DeleteFunc(slices.Clone(others), func(n string) bool { return slices.Contains(side, n) })
}

// sever blocks traffic from the first group of nodes to the second. Unless s.OneWay is set, it blocks the reverse direction too.
func (r *runner) sever(ctx context.Context, side, others []string, s Step) error {
	cut := r.fleet.(Cutter).Cut // Plan.Check rejects cuts unless the fleet is a Cutter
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

// healCuts removes all cuts.
func (r *runner) healCuts(ctx context.Context) error {
	healing := r.now()
	err := r.fleet.(Cutter).Heal(ctx) // Plan.Check rejects cuts unless the fleet is a Cutter
	for _, fault := range r.cuts {
		r.updateFault(fault, func(f *Fault) { f.Healing, f.Over = healing, r.now() })
	}
	r.cuts = nil
	return err
}

// flap cuts and heals the network repeatedly.
func (r *runner) flap(ctx context.Context, node string, s Step) {
	r.act.Lock()
	side, others := r.cutSides(node, s)
	fault := r.beginCut(node, side, others, s)
	r.act.Unlock()
	var wrong error
	for at := time.Duration(0); at < s.For && wrong == nil; at += s.Every {
		began := time.Now()
		wrong = r.withFleet(func() error { return r.sever(ctx, side, others, s) })
		r.updateFault(fault, func(f *Fault) {
			if f.Down == 0 {
				f.Down = r.now()
			}
		})
		awake := loadgen.Sleep(ctx, s.Every/2)
		err := r.withFleet(func() error { return r.fleet.(Cutter).Heal(context.WithoutCancel(ctx)) })
		if wrong == nil {
			wrong = err
		}
		if !awake || !loadgen.Sleep(ctx, s.Every-time.Since(began)) {
			break
		}
	}
	r.act.Lock()
	defer r.act.Unlock()
	r.cuts = slices.DeleteFunc(r.cuts, func(f int) bool { return f == fault })
	if wrong != nil && ctx.Err() == nil {
		r.addUndone(s, oneLine(wrong))
	}
	r.finishFault(fault, wrong)
}

// withFleet calls f while no other fault is being carried out.
func (r *runner) withFleet(f func() error) error {
	r.act.Lock()
	defer r.act.Unlock()
	return f()
}
