// Package metrics exports the counts of a node to Prometheus.
//
// This package is for applications.
//
// A metric is one line of a table: its name, its meaning, and a function that reads it from a Moment. A Moment is a
// snapshot of a node. To add a metric, add a field to Moment, which cmd fills in, and a line to one of the tables
// that the function tables lists. docs/reference/metrics.md lists all metrics, and a test compares it with the tables.
package metrics

import (
	"net/http"
	"strconv"
	"strings"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/metrics/figures"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/shed"
)

// A Moment is a snapshot of a node. A field is nil if the node does not have that part.
type Moment struct {
	Version   string // of the binary
	Node      cluster.Status
	Stats     cluster.Stats
	Peers     peer.Stats
	Decisions *Decisions       // at all ways in
	Gateway   *figures.Gateway // of the reverse proxy
	Tokens    []figures.Tokens // of the gateway
	Reloads   *Reloads         // of the configuration file
	RLS       *RLS             // of Envoy's rate limit service
	Requests  *Requests        // over HTTP and gRPC
	Shed      shed.Stats       // requests refused because of overload
	Ports     []Port           // open ones

	Certificates []Certificate // that the node uses

	Usage      []figures.Usage      // of the gateway
	Unreported []figures.Unreported // of the gateway
	Thresholds *figures.Thresholds  // of the gateway

	Schedulers []schedule.Stats // of the node

	named *way // decisions of an embedded node, by the name of their limit
}

// Reloads counts how often a file was read again.
type Reloads struct {
	OK, Refused uint64
	Stale       bool // the last version was refused, so an older one is in use
}

// An RLS has the counts of Envoy's rate limit service.
type RLS struct {
	Reloads Reloads // of its rules
	Counts  []figures.Hits
}

// A Metric is a family of values with one name in Prometheus.
type Metric struct {
	Name   string
	Kind   Kind
	Labels []string
	Help   string // one sentence with the meaning, and the unit if the name has none

	read  func(m *Moment, put put)   // of counters and gauges
	sizes func(m *Moment, put sizes) // of histograms; nil if a prometheus.Histogram keeps them
	desc  *prometheus.Desc
}

// A sizes function exports one histogram of a Metric, with the values of its labels.
type sizes func(h peer.Histogram, labels ...string)

// A put function exports one value of a Metric, with the values of its labels.
type put func(value float64, labels ...string)

// Kind is the type of a metric in Prometheus.
type Kind string

// The kinds of metrics.
const (
	Counter   Kind = "counter"   // only grows while the process lives
	Gauge     Kind = "gauge"     // current value
	Histogram Kind = "histogram" // counts by size
)

// gauge returns a gauge without labels.
func gauge(name, help string, of func(m *Moment) float64) Metric {
	return Metric{Name: name, Kind: Gauge, Help: help, read: func(m *Moment, put put) { put(of(m)) }}
}

// counter returns a counter without labels.
func counter(name, help string, of func(m *Moment) float64) Metric {
	return Metric{Name: name, Kind: Counter, Help: help, read: func(m *Moment, put put) { put(of(m)) }}
}

// gauges returns a gauge with labels, or one that may be absent.
func gauges(name, help string, labels []string, read func(m *Moment, put put)) Metric {
	return Metric{Name: name, Kind: Gauge, Labels: labels, Help: help, read: read}
}

// counters returns a counter with labels, or one that may be absent.
func counters(name, help string, labels []string, read func(m *Moment, put put)) Metric {
	return Metric{Name: name, Kind: Counter, Labels: labels, Help: help, read: read}
}

// histograms returns a histogram whose counts are kept outside of this package.
func histograms(name, help string, labels []string, read func(m *Moment, put sizes)) Metric {
	return Metric{Name: name, Kind: Histogram, Labels: labels, Help: help, sizes: read}
}

// truth returns 1 for true and 0 for false.
func truth(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

// All returns all metrics of a node, in the order of their tables.
func All() []Metric {
	var all []Metric
	for _, table := range tables() {
		all = append(all, table...)
	}
	for i := range all {
		all[i].desc = prometheus.NewDesc(all[i].Name, all[i].Help, all[i].Labels, nil)
	}
	return all
}

// A Collector exports a node's current values to Prometheus.
type Collector struct {
	now func() *Moment
	all []Metric
}

// New returns a Collector. The function now returns the node's current values. It is called once for each scrape,
// perhaps concurrently.
func New(now func() *Moment) *Collector { return &Collector{now: now, all: All()} }

// Describe implements prometheus.Collector.
func (c *Collector) Describe(to chan<- *prometheus.Desc) {
	for i := range c.all {
		if c.all[i].read != nil || c.all[i].sizes != nil {
			to <- c.all[i].desc
		}
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(to chan<- prometheus.Metric) {
	m := c.now()
	for i := range c.all {
		c.all[i].collect(m, to)
	}
}

// collect exports one metric.
func (o *Metric) collect(m *Moment, to chan<- prometheus.Metric) {
	kind := prometheus.GaugeValue
	if o.Kind == Counter {
		kind = prometheus.CounterValue
	}
	switch {
	case o.read != nil:
		o.read(m, func(value float64, labels ...string) {
			to <- prometheus.MustNewConstMetric(o.desc, kind, value, validLabels(labels)...)
		})
	case o.sizes != nil:
		o.sizes(m, func(h peer.Histogram, labels ...string) {
			below, sum := make(map[float64]uint64, len(h.Bounds)), uint64(0)
			for i, most := range h.Bounds {
				sum += h.Counts[i]
				below[most] = sum
			}
			to <- prometheus.MustNewConstHistogram(o.desc, h.Count(), h.Sum, below, validLabels(labels)...)
		})
	}
}

// validLabels makes labels safe to display, because some contain text from other nodes or clients. It replaces bytes that are
// not UTF-8, which Prometheus rejects, and quotes a label that has control characters. A label that begins with a quote is
// quoted too, because two series with the same labels would fail the whole scrape.
func validLabels(labels []string) []string {
	for i := range labels {
		labels[i] = strings.ToValidUTF8(labels[i], "?")
		if strings.ContainsFunc(labels[i], unicode.IsControl) || strings.HasPrefix(labels[i], `"`) {
			labels[i] = strconv.Quote(labels[i])
		}
	}
	return labels
}

// Registry returns a registry with c, the given collectors, and the collectors for Go and for the process.
func (c *Collector) Registry(more ...prometheus.Collector) *prometheus.Registry {
	all := prometheus.NewRegistry()
	all.MustRegister(more...)
	all.MustRegister(c, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return all
}

// Handler returns the handler that Prometheus scrapes.
func Handler(all *prometheus.Registry) http.Handler {
	return promhttp.HandlerFor(all, promhttp.HandlerOpts{MaxRequestsInFlight: 4, EnableOpenMetrics: true})
}
