package server

import (
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/metrics"
)

func (s *Server) metricsSnapshot() *metrics.Moment {
	m := &metrics.Moment{
		Version: s.Settings.Version, Node: s.Node.Status(), Stats: s.Node.Stats(), Peers: s.peers.Stats(),
		Decisions: s.decisions, Requests: s.requests,
	}
	m.Shed, m.Ports = s.admission.stats()
	m.Certificates = s.certificates()
	m.Schedulers = s.Node.Scheduler().Stats()
	if g := s.gateway; g != nil {
		stats := g.Stats()
		m.Gateway, m.Tokens = &stats, g.Tokens()
		m.Usage, m.Unreported = g.Usage(), g.Unreported()
		m.UpstreamRequests = g.UpstreamRequests()
		m.Thresholds = new(g.Thresholds())
	}
	if r := s.reload; r != nil {
		m.Reloads = &metrics.Reloads{OK: r.applied.Load(), Refused: r.rejected.Load(), Stale: r.stale.Load()}
	}
	if r := s.rules; r != nil {
		m.RLS = &metrics.RLS{
			Reloads: metrics.Reloads{OK: r.applied.Load(), Refused: r.rejected.Load(), Stale: r.stale.Load()}, Counts: r.service.Counts(),
		}
	}
	return m
}

// instrumented returns the limiter, with decisions counted under the API's name.
func (s *Server) instrumented(name string) metrics.Instrumented {
	switch name {
	case "gateway", "auth":
		return s.decisions.Limiter(name, s.limiter, func(key string) string {
			return s.admit.Current().Policy.CurrentName(policy.LimitOf(key))
		})
	case "rls":
		return s.decisions.Limiter(name, s.limiter, descriptors.DomainOf)
	}
	return s.decisions.Limiter(name, s.clientLimiter(), nil) // the limits come with the requests
}
