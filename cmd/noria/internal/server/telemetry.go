package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/traces"
	"github.com/noriahq/noria/transport/metrics"
)

// openTelemetry must run before any use of the counters or tracer.
func (s *Server) openTelemetry() (err error) {
	s.decisions, s.requests = metrics.NewDecisions(s.Settings.Name), metrics.NewRequests()
	s.decisions.LogErrorsTo(s.log)
	s.running = make(chan struct{})
	s.Registry = metrics.New(s.metricsSnapshot).Registry(s.decisions, s.requests)
	traces.SetErrors(s.log.With("node", s.Settings.Name))
	c := traces.Config{Env: s.Settings.Telemetry.Env}
	if in := s.Settings.EnvoyCompat; in != nil {
		c = in.Traces
	}
	c.Node, c.Cluster, c.Version = s.Settings.Name, s.Settings.Label, s.Settings.Version
	c.Metrics, c.Stderr, c.Logger = prometheus.GathererFunc(s.gather), s.Settings.Telemetry.Stderr, s.log
	s.traces, err = traces.New(context.Background(), c)
	if err != nil {
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	return nil
}

// gather returns no metrics until the server runs.
func (s *Server) gather() ([]*dto.MetricFamily, error) {
	select {
	case <-s.running:
		return s.Registry.Gather()
	default:
		return nil, nil
	}
}
