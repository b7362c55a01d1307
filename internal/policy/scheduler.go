package policy

import "cmp"

// A Scheduler orders the requests that wait for a set of limits. The limits' buckets still decide.
type Scheduler struct {
	Name string

	// Limits are rates, windows and concurrency limits with the same key parts, in file order: the
	// scheduler's own, then those of its routes' upstreams. Those that apply to a route also appear
	// in Route.Limits.
	Limits []*Limit

	// Spare is the fraction of each limit that low-priority requests leave unused, from 0 to 0.9.
	Spare float64

	parts   []part         // select the instance
	tenant  []part         // empty if all requests have the same tenant
	weights map[string]int // by tier
	low     *condition     // nil if no request has low priority
}

// A Placement is the position of a request in a scheduler.
type Placement struct {
	// Key selects the scheduler's instance. It is valid for bucket.CheckKey, and differs from the keys of all limits.
	Key string

	// Tenant is encoded by package keyparts and contains no secrets. It is "" without tenants.
	Tenant string

	Weight int  // 1 to 1000
	Low    bool // low priority
}

// Schedules reports whether requests on r wait for l in r's scheduler.
func (r *Route) Schedules(l *Limit) bool { return r.Scheduler != nil && l.scheduler == r.Scheduler }

// Place returns a request's placement in r.Scheduler, which must not be nil.
//
// A low-priority condition that fails to evaluate counts as true, and the Placement is valid
// despite the error. See LogLevel.
func (r *Route) Place(a *Attributes) (Placement, error) {
	s := r.Scheduler
	q := request{Attributes: a, route: r, tier: tierOf(a.Caller, s.Limits[0].anonymous)}
	p := Placement{
		Key:    string(q.appendParts([]byte("scheduler/"+s.Name+"/"), s.parts)),
		Tenant: string(q.appendParts(nil, s.tenant)),
		Weight: cmp.Or(s.weights[q.tier], s.weights[defaultTier], 1),
	}
	if s.low == nil {
		return p, nil
	}
	isLow, err := s.low.eval(q)
	p.Low = isLow || err != nil
	return p, err
}

func (q *request) appendParts(dst []byte, parts []part) []byte {
	for _, p := range parts {
		dst = p.appendTo(dst, q)
	}
	return dst
}

// Counting is the rule by which a provider counts a call against its token limit.
type Counting uint8

// The counting rules. With CountsLarger and CountsSum, unused tokens are not returned.
const (
	CountsUsed   Counting = iota // the usage that the response reports
	CountsLarger                 // the larger of the prompt and max_tokens
	CountsSum                    // the prompt plus max_tokens
)

// String returns the name of c in policy files.
func (c Counting) String() string {
	switch c {
	case CountsUsed:
		return "used"
	case CountsLarger:
		return "larger"
	case CountsSum:
		return "sum"
	}
	return "unknown"
}
