package server

import (
	"net/http"
	"os"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/port/shed"
)

func hashOf(p *policy.Policy) uint64 {
	if p == nil {
		return 0
	}
	return p.Hash
}

// publishPolicy announces the hash of p, the effective policy of now, and logs its warnings. p may be nil.
func (s *Server) publishPolicy(now settings.Settings, p *policy.Policy) {
	s.configHash.setPolicy(hashOf(p))
	if p == nil {
		return
	}
	for _, warning := range p.Warnings() {
		s.log.Warn("probable mistake in the policy", "node", s.Settings.Name, "what", warning)
	}
	if unused := now.Gateway.UnusedProxy(p, os.Getenv); unused != "" {
		s.log.Warn("risky setting in the policy", "node", s.Settings.Name, "what", unused)
	}
}

// Proxies reports whether p has routes with upstreams.
func Proxies(p *policy.Policy) bool {
	return p != nil && len(p.Routes) > 0 && len(p.Routes[0].Upstreams) > 0
}

// gatewayPort declares --http. It returns nil if the policy has nothing to forward.
func (s *Server) gatewayPort() (listener.Protocol, error) {
	if !Proxies(s.policy) {
		return nil, nil //nolint:nilnil // the port stays closed
	}
	if err := s.Settings.Gateway.CheckProxy(os.Getenv); err != nil {
		return nil, err
	}
	l := s.instrumented("gateway")
	config := gateway.Config{
		Rules: s.admit, Limiter: l, Meter: l, Wrap: s.traces.Upstream, Logger: s.log,
		BodyMemory: s.Settings.Bounds.BodyMemory,
		Crowded:    s.admission.gate.IsCrowded, Callers: s.callers, Node: s.Node,
		Proxy: s.Settings.Gateway.ProxyFunc(os.Getenv),
	}
	config.BodyDir, config.BodyFiles = spillConfig(s.Settings.Bounds.BodyFiles, s.log.With("node", s.Settings.Name))
	if file := s.Settings.AccessLog; file != "" {
		var err error
		if config.AccessLog, err = openLog(file); err != nil {
			return nil, cli.Usagef("--access-log: %w", err)
		}
	}
	g, err := gateway.New(config)
	if err != nil {
		return nil, err
	}
	s.gateway = g
	if s.Settings.TLS.Cert != "" {
		if s.Guards.public.Pair, err = certs.New(certs.Config{
			CertFile: s.Settings.TLS.Cert, KeyFile: s.Settings.TLS.Key, Logger: s.log,
		}); err != nil {
			return nil, err
		}
	}
	return listener.HTTP{
		Routes: []listener.Route{{Access: listener.Anyone, Entry: shed.Gateway, AnyOrigin: true, Handler: g}},
		Server: func(h http.Handler) *http.Server {
			web := gateway.NewServer(g.Readable(h), s.log)
			web.MaxHeaderBytes = g.MaxHeaderBytes()
			web.IdleTimeout = s.Settings.Gateway.Idle
			web.HTTP2.MaxConcurrentStreams = s.Settings.Bounds.Streams
			return web
		},
	}, nil
}
