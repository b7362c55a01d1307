package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// startCut disconnects the given node and the nodes on its side from all others. It records a fault of the given kind.
func (r *runner) startCut(ctx context.Context, kind, node string, s Step) error {
	side, others := r.cutSides(node, s)
	fault := r.beginFault(kind, node)
	r.updateFault(fault, func(f *Fault) { f.Apart = [2][]string{side, others} })
	r.cuts = append(r.cuts, fault)
	small, large := r.countHolders(side), r.countHolders(others)
	if whole := len(side)+len(others) >= len(r.up); whole && !s.OneWay && large > small {
		r.updateFault(fault, func(f *Fault) { f.Side = side })
	}
	err := r.sever(ctx, side, others, s.OneWay)
	r.updateFault(fault, func(f *Fault) { f.Down = r.now() })
	way := "and"
	if s.OneWay {
		way = "to"
	}
	r.updateFault(fault, func(f *Fault) {
		f.Note = fmt.Sprintf("%s %s %s", strings.Join(side, ", "), way, strings.Join(others, ", "))
	})
	return err
}

// countHolders returns how many of the given nodes hold keys. After a cut, the side with more such nodes continues.
func (r *runner) countHolders(nodes []string) (count int) {
	for _, n := range nodes {
		if !r.plan.isGateway(n) {
			count++
		}
	}
	return count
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

// sever blocks traffic from the first group of nodes to the second. Unless oneWay is set, it blocks the reverse direction too.
func (r *runner) sever(ctx context.Context, side, others []string, oneWay bool) error {
	c := r.fleet.(Cutter) // Plan.Check rejects cuts unless the fleet is a Cutter
	for _, n := range side {
		for _, o := range others {
			if err := c.Cut(ctx, n, o); err != nil {
				return err
			}
			if oneWay {
				continue
			}
			if err := c.Cut(ctx, o, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// healCuts removes all cuts.
func (r *runner) healCuts(ctx context.Context) error {
	err := r.fleet.(Cutter).Heal(ctx) // Plan.Check rejects cuts unless the fleet is a Cutter
	for _, fault := range r.cuts {
		r.updateFault(fault, func(f *Fault) { f.Over = r.now() })
	}
	r.cuts = nil
	return err
}

// flap cuts and heals the network repeatedly.
func (r *runner) flap(ctx context.Context, node string, s Step) {
	r.act.Lock()
	side, others := r.cutSides(node, s)
	fault := r.beginFault(Flap, node)
	r.updateFault(fault, func(f *Fault) { f.Apart = [2][]string{side, others} })
	r.cuts = append(r.cuts, fault)
	r.act.Unlock()
	var wrong error
	for at := time.Duration(0); at < s.For && wrong == nil; at += s.Every {
		began := time.Now()
		wrong = r.withFleet(func() error { return r.sever(ctx, side, others, s.OneWay) })
		r.updateFault(fault, func(f *Fault) {
			if f.Down == 0 {
				f.Down = r.now()
			}
		})
		awake := loadgen.Sleep(ctx, s.Every/2)
		if err := r.withFleet(func() error { return r.fleet.(Cutter).Heal(context.WithoutCancel(ctx)) }); wrong == nil {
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
