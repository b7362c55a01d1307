package verdict

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/problem"
)

// An upstreamChoice lets a scheduler choose a request's upstream, and with it which of the
// upstreams' own limits are charged. In the zero value, all limits apply.
type upstreamChoice struct {
	all      []schedule.Upstream // the route's, without Demands; read-only
	eligible UpstreamSet         // those that may serve the request
	chosen   int                 // an index in all
	prober   Prober              // may be nil
}

// A Prober decides whether a request may use an upstream, and lets single requests through as
// probes while health checks fail. Its methods must be safe for concurrent use, and must not block.
type Prober interface {
	// IsDown and MayProbe implement the fields of schedule.Upstream.
	IsDown(Candidate) bool
	MayProbe(Candidate) bool

	// Enter reports whether the request may be sent. If it is a probe, the caller must call endProbe.
	Enter(Candidate) (endProbe func(), ok bool)
}

// A Candidate is an upstream that a waiting request might use.
type Candidate struct {
	Upstream int         // its index
	Eligible UpstreamSet // the upstreams that the request may use
	Tenant   string      // the request's
}

// SetUpstreams lets each turn choose among the eligible upstreams. If prober
// is not nil, it replaces their IsDown.
func (t *Ticket) SetUpstreams(all []schedule.Upstream, eligible UpstreamSet, prober Prober) {
	t.upstreams = upstreamChoice{all: all, eligible: eligible, prober: prober}
}

// listUpstreams returns the eligible upstreams with their demands. It drops those whose own limits
// can never admit the request, but keeps one to explain the rejection.
func (t *Ticket) listUpstreams(limits []Limit) (list []schedule.Upstream) {
	c := &t.upstreams
	open := c.eligible
	for i := range limits {
		if isHopeless(&limits[i]) {
			open = open.Minus(UpstreamsFromMask(limits[i].Upstreams))
		}
	}
	if open.IsEmpty() && !c.eligible.IsEmpty() {
		open = UpstreamSetOf(c.eligible.First())
	}
	c.eligible, c.chosen = open, open.First()
	for i, u := range c.all {
		if !c.eligible.Has(i) {
			continue
		}
		for j := range limits {
			if !appliesAt(&limits[j], i) { // first, because demandOf takes linear time
				continue
			}
			if demand := t.demandOf(&limits[j]); demand >= 0 && !slices.Contains(u.Demands, demand) {
				u.Demands = append(u.Demands, demand)
			}
		}
		if prober := c.prober; prober != nil {
			candidate := Candidate{i, c.eligible, t.Call.Tenant}
			u.IsDown = func() bool { return prober.IsDown(candidate) }
			u.MayProbe = func() bool { return prober.MayProbe(candidate) }
		}
		list = append(list, u)
	}
	return list
}

func appliesAt(l *Limit, upstream int) bool {
	return l.Upstreams == 0 || l.Upstreams&(1<<upstream) != 0
}

func (c *upstreamChoice) alwaysUses(l *Limit) bool {
	return l.Upstreams == 0 || c.eligible.Minus(UpstreamsFromMask(l.Upstreams)).IsEmpty()
}

// position converts an index in c.all to one in Call.Upstreams.
func (c *upstreamChoice) position(upstream int) int {
	return c.eligible.Intersect(UpstreamsBelow(upstream)).Len()
}

// uses reports whether l applies at the chosen upstream. t may be nil.
func (t *Ticket) uses(l *Limit) bool {
	return t == nil || t.upstreams.all == nil || appliesAt(l, t.upstreams.chosen)
}

// choose records the choice of a turn, and discards earlier decisions by other upstreams' limits.
func (t *Ticket) choose(position int) {
	t.upstreams.chosen = t.upstreams.eligible.Nth(position)
	for i := range t.verdict.Applied {
		if !t.uses(&t.verdict.Limits[i]) {
			t.verdict.Applied[i].Decision = bucket.Decision{Allowed: true}
		}
	}
}

// enterUpstream reports whether the chosen upstream takes the request. Several requests may get a
// turn for one probe.
func (t *Ticket) enterUpstream() (ok bool) {
	c := &t.upstreams
	if c.prober == nil {
		return true
	}
	t.endProbe, ok = c.prober.Enter(Candidate{c.chosen, c.eligible, t.Call.Tenant})
	return ok
}

// IsProbe reports whether the current turn probes an upstream whose health check fails.
func (t *Ticket) IsProbe() bool { return t.endProbe != nil }

// EndProbe lets another request probe. It does nothing unless IsProbe. Done calls it too.
func (t *Ticket) EndProbe() {
	if t.endProbe != nil {
		t.endProbe()
		t.endProbe = nil
	}
}

// Upstream returns the index of the upstream that the current turn is for.
func (t *Ticket) Upstream() int { return t.upstreams.chosen }

// Move continues the current turn at an upstream of the same account.
func (t *Ticket) Move(upstream int) {
	if upstream != t.upstreams.chosen {
		t.upstreams.chosen = upstream
		t.turn.Move(t.upstreams.position(upstream))
	}
}

// Avoid keeps later turns away from the given upstreams, for d, which may be bucket.Never.
func (t *Ticket) Avoid(upstreams UpstreamSet, d time.Duration) {
	for i := range upstreams.Intersect(t.upstreams.eligible).All() {
		t.turn.Avoid(t.upstreams.position(i), d)
	}
}

// AvoidDown keeps later turns away from upstreams that are down.
func (t *Ticket) AvoidDown() { t.turn.AvoidDown() }

// Visible returns v.Applied without the limits of upstreams that were not chosen.
func (v *Verdict) Visible() []problem.Applied {
	if v.Ticket == nil || len(v.Ticket.upstreams.all) < 2 {
		return v.Applied
	}
	var visible []problem.Applied
	for i := range v.Applied {
		if v.Ticket.uses(&v.Limits[i]) {
			visible = append(visible, v.Applied[i])
		}
	}
	return visible
}
