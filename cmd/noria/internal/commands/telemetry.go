package commands

import (
	"context"
	"io"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/traces"
)

// telemetry has the inputs of OpenTelemetry: environment variables, and the writer for the "console" exporter.
type telemetry struct {
	env    map[string]string // nil for none
	stderr io.Writer         // nil with none
}

// openTelemetry creates the counters and the tracer. It must be called before anything uses them.
func (s *server) openTelemetry() (err error) {
	s.decided, s.requests = metrics.NewDecisions(s.settings.name), metrics.NewRequests()
	s.decided.LogErrorsTo(s.log)
	s.running = make(chan struct{})
	s.registry = metrics.New(s.moment).Registry(s.decided, s.requests)
	traces.SetErrors(s.log.With("node", s.settings.name))
	c := traces.Config{Env: s.settings.telemetry.env}
	if in := s.settings.standIn; in != nil {
		c = in.traces
	}
	c.Node, c.Cluster, c.Version = s.settings.name, s.settings.label, s.settings.version
	c.Metrics, c.Stderr, c.Logger = prometheus.GathererFunc(s.gather), s.settings.telemetry.stderr, s.log
	s.traces, err = traces.New(context.Background(), c)
	if err != nil {
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	return nil
}

// gather returns the metrics for a collector. It returns none until the server runs.
func (s *server) gather() ([]*dto.MetricFamily, error) {
	select {
	case <-s.running:
		return s.registry.Gather()
	default:
		return nil, nil
	}
}
