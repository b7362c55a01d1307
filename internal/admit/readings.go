package admit

import (
	"errors"
	"slices"

	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/policy"
)

// errDotSegments rejects a path that meets other limits or buckets if a server resolves it differently.
var errDotSegments = errors.New("the dot segments of the request path affect its limits")

// readingsAgree reports whether outcome is the same for all readings of q's path. See target.Readings.
func readingsAgree[T any](q *Request, outcome func(policy.Attributes) T, equal func(a, b T) bool) bool {
	if q.readings == nil {
		return true
	}
	checked := outcome(q.Attributes)
	return !q.readings.IsIncomplete && !slices.ContainsFunc(q.readings.Paths, func(path string) bool {
		a, u := q.Attributes, target.Literal(path)
		a.Path, _ = q.route.Respell(u)
		a.Others = slices.Clone(a.Others)
		for i, other := range a.Others {
			a.Others[i].Path = u.Path
			if other.IsRespelled {
				a.Others[i].Path, _ = other.Route.Respell(u)
			}
		}
		return !equal(outcome(a), checked)
	})
}

// A placement is what a request's attributes select: its buckets, and its place in a scheduler.
type placement struct {
	keys        []string
	queue       policy.Placement
	rejectsBody bool
}

// hasOnePlacement reports whether all readings of q's path have the same placement.
func (q *Request) hasOnePlacement(messages []policy.Message) bool {
	return readingsAgree(q, func(a policy.Attributes) placement {
		probe := Request{Attributes: a, Models: q.Models, version: q.version, route: q.route}
		a.Message, _ = probe.match(messages) // a condition that fails counts as true
		p := placement{keys: probe.matched.Keys(nil), rejectsBody: probe.matched.BodyError() != nil}
		if q.route.Scheduler != nil {
			p.queue, _ = q.route.Place(&a)
		}
		return p
	}, func(a, b placement) bool {
		return slices.Equal(a.keys, b.keys) && a.queue == b.queue && a.rejectsBody == b.rejectsBody
	})
}
