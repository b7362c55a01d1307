package server

import (
	"errors"
	"net"
	"net/http"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/xds"
	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/transport/metrics"
)

// followControlPlane subscribes to xDS rules, if configured.
func (s *Server) followControlPlane() error {
	in := s.Settings.EnvoyCompat
	if in == nil || in.XDS == nil {
		return nil
	}
	r, err := s.newRules(true)
	if err != nil {
		return err
	}
	c := *in.XDS
	c.Logger, c.Refused = s.log, r.recordResult
	c.Use = func(read *descriptors.Rules, hash uint64) {
		r.apply(read, hash)
		r.recordResult(nil)
	}
	if r.plane, err = xds.New(c); err != nil {
		return err
	}
	if !in.ReadyWithoutRules {
		s.limiter.configured = r.plane.Configured()
	}
	s.rules = r
	return nil
}

// openEnvoyCompatPorts opens the extra ports of noria ratelimit.
func (s *Server) openEnvoyCompatPorts() error {
	in := s.Settings.EnvoyCompat
	if in == nil {
		return nil
	}
	routes := append(s.rules.routes(s.limiter, listener.Anyone), listener.Route{Access: listener.Anyone, Handler: http.NotFoundHandler()})
	open, err := s.openPlain("PORT", "ratelimit", in.HTTP, listener.HTTP{Server: s.PlainServer(maxQueueDelay), Routes: routes})
	attrs := []any{"http", open}
	if in.Metrics != "" {
		page := listener.Route{
			Path: in.MetricsPath + "{$}", Access: listener.Anyone, Priority: listener.Exempt, AnyOrigin: true,
			Handler: metrics.Handler(s.Registry),
		}
		open, metricsErr := s.openPlain("PROMETHEUS_ADDR", "metrics", in.Metrics,
			listener.HTTP{Server: s.PlainServer(maxQueueDelay), Routes: []listener.Route{page}, KeepConns: true})
		attrs, err = append(attrs, "metrics", open), errors.Join(err, metricsErr)
	}
	if err == nil {
		s.log.Info("running as Envoy's ratelimit service", attrs...)
	}
	return err
}

// openPlain serves p without TLS or tokens, and returns the bound address. variable is the source
// of addr, for errors.
func (s *Server) openPlain(variable, name, addr string, p listener.Protocol) (open string, err error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return "", cli.Usagef("%s: %w", variable, err)
	}
	return l.Addr().String(), s.addListener(name, socket.Listener(l), &listener.Guard{Grants: []listener.Access{listener.Anyone}}, p)
}
