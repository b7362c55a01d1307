// Package metrics exports a node's statistics to Prometheus.
//
// This package is for applications.
//
// Each metric is a table row that reads from a Moment, a snapshot of a node. To add one, add a
// Moment field, which cmd fills in, and a row in tables. A test keeps docs/reference/metrics.md in
// sync.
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
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/peer"
)

// A Moment is a snapshot of a node. A field is nil if the node does not have that part.
type Moment struct {
	Version   string // of the binary
	Node      cluster.Status
	Stats     cluster.Stats
	Peers     peer.Stats
	Decisions *Decisions       // of all entry points
	Gateway   *figures.Gateway // of the reverse proxy
	Tokens    []figures.Tokens // of the gateway
	Reloads   *Reloads         // of the configuration file
	RLS       *RLS             // of Envoy's rate limit service
	Requests  *Requests        // over HTTP and gRPC
	Shed      shed.Stats       // load shedding
	Ports     []Port           // open ones

	Certificates []Certificate // that the node uses

	Usage      []figures.Usage      // of the gateway
	Unreported []figures.Unreported // of the gateway
	Thresholds *figures.Thresholds  // of the gateway

	UpstreamRequests []figures.UpstreamRequests // of the gateway

	Schedulers []schedule.Stats // of the node

	named *entryPoint // decisions of an embedded node, by the name of their limit
}

// Reloads counts accepted and rejected reloads of a file.
type Reloads struct {
	OK, Refused uint64
	Stale       bool // the last version was rejected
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

	read          func(m *Moment, put put)          // of counters and gauges
	readHistogram func(m *Moment, put putHistogram) // of histograms; nil if a prometheus.Histogram keeps them
	desc          *prometheus.Desc
}

// A putHistogram exports one labeled histogram.
type putHistogram func(h peer.Histogram, labels ...string)

// A put exports one labeled value.
type put func(value float64, labels ...string)

// Kind is the type of a metric in Prometheus.
type Kind string

// The kinds of metrics.
const (
	Counter   Kind = "counter"
	Gauge     Kind = "gauge"
	Histogram Kind = "histogram"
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
func histograms(name, help string, labels []string, read func(m *Moment, put putHistogram)) Metric {
	return Metric{Name: name, Kind: Histogram, Labels: labels, Help: help, readHistogram: read}
}

func boolToFloat(yes bool) float64 {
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

// New returns a Collector that calls now once per scrape, possibly concurrently.
func New(now func() *Moment) *Collector { return &Collector{now: now, all: All()} }

// Describe implements prometheus.Collector.
func (c *Collector) Describe(to chan<- *prometheus.Desc) {
	for i := range c.all {
		if c.all[i].read != nil || c.all[i].readHistogram != nil {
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
	case o.readHistogram != nil:
		o.readHistogram(m, func(h peer.Histogram, labels ...string) {
			below, sum := make(map[float64]uint64, len(h.Bounds)), uint64(0)
			for i, most := range h.Bounds {
				sum += h.Counts[i]
				below[most] = sum
			}
			to <- prometheus.MustNewConstHistogram(o.desc, h.Count(), h.Sum, below, validLabels(labels)...)
		})
	}
}

// validLabels sanitizes labels, which may come from peers or clients. It replaces invalid UTF-8,
// which Prometheus rejects, and quotes control characters. Labels that start with a quote are
// quoted too, because a duplicate series would fail the scrape.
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
