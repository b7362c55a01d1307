package watch

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// A Group can read all its Files again at once, for example at SIGHUP. Files belong to it while their Run method runs
// with a context from Group.Context. The zero value is ready for use. It is safe for concurrent use.
type Group struct {
	mu      sync.Mutex
	members map[*member]struct{} // guarded by mu
}

// A member is one Run of Files.
type member struct {
	ask  chan chan<- Outcome
	left chan struct{} // closed when Run ends

	rejected atomic.Pointer[string] // why the previous contents stay in use; nil or empty if the files are current
}

// An Outcome is the result of reading Files again.
type Outcome struct {
	Paths   []string
	Changed bool  // since the last reading
	Err     error // reason why the previous contents stay in use
}

// groupKey is the key of a Group in a context.
type groupKey struct{}

// Context returns a copy of ctx that carries g. Files belong to g if their Run gets this context.
func (g *Group) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, groupKey{}, g)
}

// Read makes all Files in g read again, and returns the results in the order of their paths. If ctx ends first, some
// are missing.
func (g *Group) Read(ctx context.Context) []Outcome {
	g.mu.Lock()
	members := slices.Collect(maps.Keys(g.members))
	g.mu.Unlock()
	var (
		all    []Outcome
		answer = make(chan Outcome, len(members))
	)
	for _, m := range members {
		select {
		case m.ask <- answer:
			select {
			case o := <-answer:
				all = append(all, o)
			case <-ctx.Done():
			}
		case <-m.left:
		case <-ctx.Done():
		}
	}
	slices.SortFunc(all, func(a, b Outcome) int { return slices.Compare(a.Paths, b.Paths) })
	return all
}

// Rejected returns the sorted errors of all Files in g whose previous contents stay in use. It reads no file.
func (g *Group) Rejected() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []string
	for m := range g.members {
		if why := m.rejected.Load(); why != nil && *why != "" {
			all = append(all, *why)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// joinGroup adds a Run to the group of ctx, if there is one. It returns the Run's member, and a function
// that the Run has to call at its end.
func joinGroup(ctx context.Context) (_ *member, leave func()) {
	g, ok := ctx.Value(groupKey{}).(*Group)
	if !ok {
		return new(member), func() {}
	}
	m := &member{ask: make(chan chan<- Outcome), left: make(chan struct{})}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.members == nil {
		g.members = map[*member]struct{}{}
	}
	g.members[m] = struct{}{}
	return m, func() {
		close(m.left)
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.members, m)
	}
}
