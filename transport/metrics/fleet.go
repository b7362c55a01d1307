package metrics

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/peer"
)

// A Fleet is a node that is embedded in a service. *noria.Fleet of package transport/noria is one.
type Fleet interface {
	// Node returns the node, or nil if it could not be started.
	Node() *cluster.Node

	// PeerStats returns the counts of the node's connections to other nodes.
	PeerStats() peer.Stats

	// OnDecision makes the Fleet call f with each decision on a request of the service, and its duration.
	OnDecision(f func(key string, limit bucket.Limit, d bucket.Decision, took time.Duration))
}

// A limitNamer is a Fleet that knows the names of its limits.
type limitNamer interface {
	LimitName(key string) string
}

// Embedded names the entry point for a service's requests to its own node.
const Embedded = "embedded"

// OfFleet returns the metrics of a service's node, for a registry of the service. From then on decisions are counted
// by the text of their limit, such as 100/s, and by its name. That costs about 200 ns each. Call it once for a Fleet.
func OfFleet(f Fleet) prometheus.Collector {
	e := &embedded{fleet: f, texts: map[bucket.Limit]string{}, named: newWay(Embedded)}
	self := ""
	if n := f.Node(); n != nil {
		self = string(n.Status().Node)
	}
	e.decided = NewDecisions(self)
	e.way = e.decided.wayIn(Embedded, nil, nil)
	e.namer, _ = f.(limitNamer)
	e.Collector = New(e.moment)
	f.OnDecision(e.observe)
	return e
}

// The type embedded holds the metrics of a Fleet.
type embedded struct {
	*Collector
	fleet   Fleet
	decided *Decisions
	way     *way       // counts by the text of the limit
	named   *way       // counts by its name
	namer   limitNamer // nil if the Fleet is none

	mu    sync.RWMutex
	texts map[bucket.Limit]string // at most a few more than MaxLimits; guarded by mu
}

// Describe implements prometheus.Collector.
func (e *embedded) Describe(to chan<- *prometheus.Desc) {
	e.Collector.Describe(to)
	e.decided.Describe(to)
}

// Collect implements prometheus.Collector.
func (e *embedded) Collect(to chan<- prometheus.Metric) {
	e.Collector.Collect(to)
	e.decided.Collect(to)
}

// moment returns the node's current values.
func (e *embedded) moment() *Moment {
	m := &Moment{Decisions: e.decided, Peers: e.fleet.PeerStats(), named: e.named}
	if n := e.fleet.Node(); n != nil {
		m.Node, m.Stats, m.Schedulers = n.Status(), n.Stats(), n.Scheduler().Stats()
	}
	return m
}

// observe counts a decision.
func (e *embedded) observe(key string, limit bucket.Limit, d bucket.Decision, took time.Duration) {
	e.decided.paths[e.decided.pathOf(&d)].Observe(took.Seconds())
	e.way.tallyOf(e.text(limit)).record(&d, true)
	if e.namer == nil {
		return
	}
	if name := e.namer.LimitName(key); name != "" {
		e.named.tallyOf(name).record(&d, true)
	}
}

// text returns the text of limit, or Other beyond MaxLimits.
func (e *embedded) text(limit bucket.Limit) string {
	e.mu.RLock()
	text, known := e.texts[limit]
	full := len(e.texts) >= MaxLimits
	e.mu.RUnlock()
	switch {
	case known:
		return text
	case full:
		return Other
	}
	text = limit.String()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.texts[limit] = text
	return text
}
