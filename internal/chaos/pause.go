package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/noriahq/noria/cluster/clock"
)

// A frozenSet has the paused nodes. It has its own lock, so that a pause ends on time during a slow
// step. The zero value is empty.
type frozenSet struct {
	mu     sync.Mutex
	faults map[string]int // fault index by node; guarded by mu
}

func (s *frozenSet) add(node string, fault int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.faults == nil {
		s.faults = map[string]int{}
	}
	s.faults[node] = fault
}

func (s *frozenSet) remove(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.faults, node)
}

func (s *frozenSet) nodes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.faults))
}

func (s *frozenSet) has(node string) bool { return slices.Contains(s.nodes(), node) }

// thaw calls resume and removes node, unless node was stopped since the given fault froze it.
func (s *frozenSet) thaw(node string, fault int, resume func() error) error {
	s.mu.Lock()
	current, ok := s.faults[node]
	s.mu.Unlock()
	if !ok || current != fault {
		return nil
	}
	defer s.remove(node)
	return resume()
}

// pauseNode calls began and freezes node for s.For. r.stepMu must be held.
func (r *runner) pauseNode(ctx context.Context, node string, s Step, background *sync.WaitGroup, began func()) error {
	if r.frozen.has(node) {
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
	r.frozen.add(node, fault)
	r.updateFault(fault, func(f *Fault) {
		f.Down = r.now()
		if len(r.up) > 2 {
			f.Side = []string{node}
		}
	})
	background.Go(func() {
		clock.Pause(ctx, s.For)
		err := r.frozen.thaw(node, fault, func() error { return r.fleet.Resume(context.WithoutCancel(ctx), node) })
		if err != nil {
			r.addUndone(s, oneLine(err))
		}
		r.finishFault(fault, err)
	})
	return nil
}

// planPause picks s.Pauses, other than node, and returns a function that freezes it. r.stepMu must be held.
func (r *runner) planPause(ctx context.Context, s Step, node string, background *sync.WaitGroup) (begin func(), err error) {
	if s.Pauses == "" {
		return func() {}, nil
	}
	victims, err := r.pickVictims([]string{s.Pauses}, node)
	if err != nil {
		return nil, err
	}
	return func() {
		if err := r.pauseNode(ctx, victims[0], s, background, func() {}); err != nil {
			r.addUndone(s, oneLine(err))
		}
	}, nil
}
