package watch

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// A Group reloads Files on demand, such as on SIGHUP. Files belong to it while they Run with a
// context from Group.Context. The zero value is ready and safe for concurrent use.
type Group struct {
	mu      sync.Mutex
	members map[*member]struct{} // guarded by mu
}

// A member is one Run of Files.
type member struct {
	reload chan chan<- Outcome
	left   chan struct{} // closed when Run ends

	rejected atomic.Pointer[string] // why the previous contents stay in use; nil or empty if the files are current
}

// An Outcome is the result of a reload.
type Outcome struct {
	Paths   []string
	Changed bool  // since the last reading
	Err     error // reason why the previous contents stay in use
}

type groupKey struct{}

// Context returns a copy of ctx that carries g.
func (g *Group) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, groupKey{}, g)
}

// Read reloads all Files in g and returns the results sorted by path. If ctx ends first, some are missing.
func (g *Group) Read(ctx context.Context) []Outcome {
	g.mu.Lock()
	members := slices.Collect(maps.Keys(g.members))
	g.mu.Unlock()
	var (
		all     []Outcome
		results = make(chan Outcome, len(members))
	)
	for _, m := range members {
		select {
		case m.reload <- results:
			select {
			case o := <-results:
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

// joinGroup adds a Run to ctx's group, if any. Run must call leave when it ends.
func joinGroup(ctx context.Context) (_ *member, leave func()) {
	g, ok := ctx.Value(groupKey{}).(*Group)
	if !ok {
		return new(member), func() {}
	}
	m := &member{reload: make(chan chan<- Outcome), left: make(chan struct{})}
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
